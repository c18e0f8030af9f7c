package pull

import (
	"compress/gzip"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/stream"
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
		return nil, fmt.Errorf("it is encoded as %q, which was not asked for", encoding)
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

// readBody reads a decompressed body. It stops as soon as there is more than max_body: a few kilobytes of compressed
// zeros are gigabytes here.
func (s *Spec) readBody(from io.Reader) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(from, int64(s.MaxBody)+1))
	switch {
	case err != nil:
		return nil, err
	case len(body) > int(s.MaxBody):
		size, _ := s.MaxBody.MarshalText() // never fails
		return nil, fmt.Errorf("it has more than %s; see max_body", size)
	}
	return body, nil
}

// readErrorBody returns the start of a refusal's body. The status counts even if the body can't be read.
func readErrorBody(resp *post.Response) (start []byte) {
	if body, err := decompressBody(resp); err == nil {
		start, _ = io.ReadAll(io.LimitReader(body, 64<<10))
	}
	return start
}

func (s *Spec) limits() stream.Limits {
	return stream.Limits{Timeout: time.Duration(s.Timeout), MaxSize: int(s.MaxBody)}
}
