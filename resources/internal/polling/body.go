package polling

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/stream"
)

// maxEncodings is the longest list in Content-Encoding. Each decompressor takes memory.
const maxEncodings = 3

// decompressBody returns a reader of the decompressed body. It reads nothing yet. Like a browser, it ignores encodings
// that name no compression, such as "none" or "utf-8".
func decompressBody(resp *httpclient.Response) (io.Reader, error) {
	encodings := text.SplitList(strings.ToLower(strings.Join(resp.Header.Values("Content-Encoding"), ",")))
	if len(encodings) > maxEncodings {
		return nil, fmt.Errorf("unsupported Content-Encoding: a list of more than %d", maxEncodings)
	}
	var body io.Reader = resp.Body
	for _, encoding := range slices.Backward(encodings) {
		switch encoding {
		case "gzip", "x-gzip":
			body = &decompressor{from: body, open: func(from io.Reader) (io.Reader, error) { return gzip.NewReader(from) }}
		case "deflate":
			body = &decompressor{from: body, open: openDeflate}
		case "br", "zstd", "compress", "x-compress", "dcb", "dcz", "aes128gcm":
			return nil, fmt.Errorf("unsupported Content-Encoding %q", encoding)
		}
	}
	return body, nil
}

// openDeflate returns a reader of deflated data, with or without the zlib header that some servers omit.
func openDeflate(from io.Reader) (io.Reader, error) {
	buffered := bufio.NewReader(from)
	switch start, err := buffered.Peek(1); {
	case err != nil:
		return nil, err
	case start[0]&0x0f == 8: // the compression method in RFC 1950
		return zlib.NewReader(buffered)
	}
	return flate.NewReader(buffered), nil
}

// decompressor calls open at the first Read, because a stream may send the format's header only with its first event.
type decompressor struct {
	from io.Reader
	open func(io.Reader) (io.Reader, error) // nil once called
	err  error                              // of open
}

func (d *decompressor) Read(p []byte) (n int, err error) {
	if d.open != nil {
		d.from, d.err = d.open(d.from)
		d.open = nil
	}
	if err = d.err; err == nil {
		n, err = d.from.Read(p)
	}
	if err != nil && err != io.EOF { //nolint:errorlint // readers return io.EOF unwrapped
		err = fmt.Errorf("decompress: %w", err)
	}
	return n, err
}

// readBody reads the decompressed body, and fails as soon as it exceeds max_body: a few kilobytes of compressed zeros
// can expand to gigabytes. The body may have to wait for memory (memory.go).
func (x *exchange) readBody(ctx context.Context, header http.Header) ([]byte, error) {
	maxBody := int(x.spec.MaxBody)
	limited := io.LimitReader(x.body, int64(maxBody)+1)
	known, _ := strconv.Atoi(header.Get("Content-Length"))
	known = min(known, maxBody)
	most := known
	if known < footprint.LargeBody || header.Get("Content-Encoding") != "" {
		start, err := io.ReadAll(io.LimitReader(limited, footprint.LargeBody))
		if err != nil || len(start) < footprint.LargeBody {
			if err = cmp.Or(err, x.spec.checkBodySize(len(start))); err == nil {
				_ = x.awaitRoom(ctx, len(start), len(start)) // after a stop it is queued anyway; see outlastsStop
			}
			return start, err
		}
		limited, known, most = io.MultiReader(bytes.NewReader(start), limited), 0, maxBody
	}
	spooled, length, err := x.stream.Memory.Spool(ctx, limited, most, x.awaitDownload(ctx, known, most))
	if err := cmp.Or(err, x.spec.checkBodySize(length)); err != nil {
		return nil, err
	}
	if x.stream.Feed.Hold(length); x.stream.Memory != nil {
		if err := x.awaitTurn(ctx, length, x.outlastsStop()); err != nil {
			return nil, err
		}
	}
	body := make([]byte, length)
	_, err = io.ReadFull(spooled, body)
	return body, err
}

func (s *Spec) checkBodySize(length int) error {
	if length <= int(s.MaxBody) {
		return nil
	}
	size, _ := s.MaxBody.MarshalText() // never fails
	return fmt.Errorf("the body has more than %s; see max_body", size)
}

// readErrorBody returns the start of an error response's body. It ignores read errors, because the status is enough.
func readErrorBody(resp *httpclient.Response) (start []byte) {
	if body, err := decompressBody(resp); err == nil {
		start, _ = io.ReadAll(io.LimitReader(body, 64<<10))
	}
	return start
}

func (s *Spec) streamLimits() stream.Limits {
	return stream.Limits{Timeout: time.Duration(s.Timeout), MaxSize: int(s.MaxBody)}
}
