package websocket

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync"
	"unicode/utf8"

	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zlib"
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
	in := inflaters.Get().(*inflater)
	inflated, err := in.readMessage(data, s.Decompress, int64(s.MaxDecompressedSize)+1)
	inflaters.Put(in)
	switch {
	// many servers omit the final block
	case err != nil && !(errors.Is(err, io.ErrUnexpectedEOF) && s.Decompress == inflateDeflate && len(inflated) > 0):
		return data, text, fmt.Errorf("decompress a message: %w", err)
	case len(inflated) > int(s.MaxDecompressedSize):
		return data, text, fmt.Errorf("decompress a message: it has more than %d bytes; see max_decompressed_size", s.MaxDecompressedSize)
	}
	return inflated, utf8.Valid(inflated), nil
}

// inflaters are shared by all connections: an inflater takes 40 KiB, and making one costs more than a message does.
var inflaters = sync.Pool{New: func() any { return new(inflater) }}

// inflater decompresses one message after another. It makes each reader on first use.
type inflater struct {
	source      bytes.Reader
	gzip        gzip.Reader
	zlib, flate io.Reader
	out         bytes.Buffer
}

// maxKeptOutput is the largest buffer that an inflater keeps for the next message.
const maxKeptOutput = 64 << 10

// readMessage decompresses up to limit bytes of data. After an error it also returns the bytes before that.
func (in *inflater) readMessage(data []byte, method string, limit int64) ([]byte, error) {
	in.source.Reset(data)
	defer in.source.Reset(nil)
	from, err := in.openReader(data, method)
	if err != nil {
		return nil, err
	}
	_, err = in.out.ReadFrom(io.LimitReader(from, limit))
	inflated := bytes.Clone(in.out.Bytes())
	if in.out.Reset(); in.out.Cap() > maxKeptOutput {
		in.out = bytes.Buffer{}
	}
	return inflated, err
}

// openReader returns a reader of in.source, which holds data.
func (in *inflater) openReader(data []byte, method string) (from io.Reader, err error) {
	hasZlibHeader := len(data) > 1 && data[0]&0x0f == 8 && (int(data[0])<<8|int(data[1]))%31 == 0 // RFC 1950, section 2.2
	switch {
	case method != inflateDeflate:
		return &in.gzip, in.gzip.Reset(&in.source)
	case hasZlibHeader && in.zlib == nil:
		in.zlib, err = zlib.NewReader(&in.source)
		return in.zlib, err
	case hasZlibHeader:
		return in.zlib, in.zlib.(zlib.Resetter).Reset(&in.source, nil)
	case in.flate == nil:
		in.flate = flate.NewReader(&in.source)
		return in.flate, nil
	}
	return in.flate, in.flate.(flate.Resetter).Reset(&in.source, nil)
}
