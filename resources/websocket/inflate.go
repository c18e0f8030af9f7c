package websocket

import (
	"bytes"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"
)

// Values of decompress, for services that compress payloads themselves. This is independent of WebSocket compression.
const (
	inflateAuto    = "auto" // decompress gzip if expressions read the messages
	inflateNone    = "none"
	inflateGzip    = "gzip"
	inflateDeflate = "deflate" // with or without a zlib header
)

var gzipMagic = []byte{0x1f, 0x8b}

// inflate decompresses a message according to the decompress field, and reports whether the result is text. If that
// fails, it returns the original message and an error.
func (s *spec) inflate(data []byte, text bool) ([]byte, bool, error) {
	isGzip := bytes.HasPrefix(data, gzipMagic)
	if text || s.Decompress == inflateNone || s.Decompress == inflateAuto && (!isGzip || !s.parses) {
		return data, text, nil
	}
	var from io.Reader
	var err error
	switch {
	case s.Decompress != inflateDeflate:
		from, err = gzip.NewReader(bytes.NewReader(data))
	case len(data) > 1 && data[0]&0x0f == 8 && (int(data[0])<<8|int(data[1]))%31 == 0: // RFC 1950, section 2.2
		from, err = zlib.NewReader(bytes.NewReader(data))
	default:
		from = flate.NewReader(bytes.NewReader(data))
	}
	var inflated []byte
	if err == nil {
		inflated, err = io.ReadAll(io.LimitReader(from, int64(s.MaxDecompressedSize)+1))
	}
	switch {
	// many servers omit the final block
	case err != nil && !(errors.Is(err, io.ErrUnexpectedEOF) && s.Decompress == inflateDeflate && len(inflated) > 0):
		return data, text, fmt.Errorf("decompress a message: %w", err)
	case len(inflated) > int(s.MaxDecompressedSize):
		return data, text, fmt.Errorf("decompress a message: it has more than %d bytes; see max_decompressed_size", s.MaxDecompressedSize)
	}
	return inflated, utf8.Valid(inflated), nil
}
