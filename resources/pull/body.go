package pull

import (
	"compress/gzip"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/feed/stream"
	"github.com/drm-cluster/drm/resources/post"
)

// decompressBody returns a reader of the decompressed body. It reads nothing yet.
func decompressBody(resp *post.Response) (io.Reader, error) {
	switch encoding := strings.ToLower(strings.TrimSpace(resp.Header.Get("Content-Encoding"))); encoding {
	case "", "identity":
		return resp.Body, nil
	case "gzip", "x-gzip":
		return &gzipReader{from: resp.Body}, nil
	default:
		return nil, fmt.Errorf("unsupported Content-Encoding %q", encoding)
	}
}

// gzipReader reads the gzip header at the first Read, because a stream may send it only with its first event.
type gzipReader struct {
	from io.Reader
	gzip *gzip.Reader
}

func (r *gzipReader) Read(p []byte) (n int, err error) {
	if r.gzip == nil {
		r.gzip, err = gzip.NewReader(r.from)
	}
	if err == nil {
		n, err = r.gzip.Read(p)
	}
	if err != nil && err != io.EOF { //nolint:errorlint // readers return io.EOF unwrapped
		err = fmt.Errorf("decompress: %w", err)
	}
	return n, err
}

// readBody reads a decompressed body, and fails as soon as it exceeds max_body. A few kilobytes of compressed zeros can
// expand to gigabytes.
func (s *Spec) readBody(from io.Reader) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(from, int64(s.MaxBody)+1))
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
