package pull

import (
	"bufio"
	"bytes"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/feed/stream"
	"github.com/drm-cluster/drm/resources/post"
)

// maxEncodings is the longest list in Content-Encoding. Each decompressor takes memory.
const maxEncodings = 3

// decompressBody returns a reader of the decompressed body. It reads nothing yet. Like a browser, it ignores encodings
// that name no compression, such as "none" or "utf-8".
func decompressBody(resp *post.Response) (io.Reader, error) {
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

// readBody reads the decompressed body. A large one waits for x.memory.
func (x *exchange) readBody(ctx context.Context, header http.Header) (body []byte, err error) {
	if x.memory == nil || x.spec.MaxBody < footprint.LargeBody {
		return x.spec.readRest(nil, x.body)
	}
	length, _ := strconv.Atoi(header.Get("Content-Length"))
	if length < footprint.LargeBody || header.Get("Content-Encoding") != "" {
		if body, err = io.ReadAll(io.LimitReader(x.body, footprint.LargeBody)); err != nil || len(body) < footprint.LargeBody {
			return body, err
		}
		length = 0
	}
	if err := x.acquireMemory(ctx, length); err != nil {
		return nil, err
	}
	err = x.memory.Await(x.memory.Server, func() (err error) {
		body, err = x.spec.readRest(body, x.body)
		return err
	})
	if x.waitedForMemory && (errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET)) { // as nginx does after 60 s
		return nil, x.postponePoll(fmt.Errorf("the server closed the connection after the response had waited for memory: %w", err))
	}
	x.lastLargeSize = len(body)
	x.memory.Resize(len(body))
	return body, err
}

// readRest returns a body of which start has been read, and fails as soon as it exceeds max_body. A few kilobytes of
// compressed zeros can expand to gigabytes.
func (s *Spec) readRest(start []byte, rest io.Reader) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(io.MultiReader(bytes.NewReader(start), rest), int64(s.MaxBody)+1))
	switch {
	case err != nil:
		return nil, err
	case len(body) > int(s.MaxBody):
		size, _ := s.MaxBody.MarshalText() // never fails
		return nil, fmt.Errorf("the body has more than %s; see max_body", size)
	}
	return body, nil
}

// readErrorBody returns the start of an error response's body. It ignores read errors, because the status is enough.
func readErrorBody(resp *post.Response) (start []byte) {
	if body, err := decompressBody(resp); err == nil {
		start, _ = io.ReadAll(io.LimitReader(body, 64<<10))
	}
	return start
}

func (s *Spec) streamLimits() stream.Limits {
	return stream.Limits{Timeout: time.Duration(s.Timeout), MaxSize: int(s.MaxBody)}
}
