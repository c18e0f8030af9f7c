package websocket

import (
	"bytes"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"fmt"
	"io"
	"strings"
	"testing"
)

// compress returns text in a format, and the same without its final block, as a server that only flushes sends it.
func compress(format, text string) (whole, flushed []byte) {
	var b bytes.Buffer
	var w interface {
		io.WriteCloser
		Flush() error
	}
	switch format {
	case "gzip":
		w = gzip.NewWriter(&b)
	case "zlib":
		w = zlib.NewWriter(&b)
	default:
		w, _ = flate.NewWriter(&b, flate.DefaultCompression)
	}
	_, _ = io.WriteString(w, text)
	_ = w.Flush()
	length := b.Len()
	_ = w.Close()
	return b.Bytes(), b.Bytes()[:length]
}

// Readers are reused, so a message must not depend on those before it, nor change with those after it.
func TestInflateOneAfterAnother(t *testing.T) {
	var got [][]byte
	var want []string
	for i := range 30 {
		format := []string{"gzip", "zlib", "raw"}[i%3]
		s := &spec{Decompress: inflateDeflate, MaxDecompressedSize: 100_000}
		text := strings.Repeat(fmt.Sprintf(`{"n":%d}`, i), 1+i*i*i/3)
		whole, flushed := compress(format, text)
		oversized, _ := compress(format, strings.Repeat("x", 100_001))
		valid, invalid := [][]byte{whole, flushed, flushed[:len(flushed)-4]}, [][]byte{oversized, whole[:1], []byte("\x07 broken")}
		if format == "gzip" {
			s.Decompress, valid, invalid = inflateGzip, valid[:1], append(invalid, flushed)
		}
		for _, data := range invalid {
			if kept, _, err := s.inflate(data, false); err == nil || !bytes.Equal(kept, data) {
				t.Errorf("%s: %.20q gives %.20q, %v; want it unchanged, and an error", format, data, kept, err)
			}
		}
		for _, data := range valid {
			inflated, isText, err := s.inflate(data, false)
			if got, want = append(got, inflated), append(want, text); err != nil || !isText {
				t.Errorf("%s: message %d: text %v, %v; want text", format, i, isText, err)
			}
		}
	}
	for i := range got {
		if string(got[i]) != want[i] {
			t.Errorf("got %d bytes, %.20q; want %d, %.20q", len(got[i]), got[i], len(want[i]), want[i])
		}
	}
}

func BenchmarkInflate(b *testing.B) {
	s := &spec{Decompress: inflateGzip, MaxDecompressedSize: 1 << 20}
	data, _ := compress("gzip", `{"ch":"market.btcusdt.trade.detail","ts":1700000000000,"tick":{"amount":0.25,"price":64123.5,"direction":"buy"}}`)
	b.ReportAllocs()
	for b.Loop() {
		if _, _, err := s.inflate(data, false); err != nil {
			b.Fatal(err)
		}
	}
}
