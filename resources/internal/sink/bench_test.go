package sink

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"net/http"
	"testing"

	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
)

// BenchmarkHTTP measures the cost of sending a 256-byte message to an http sink, in batches of 100. The receiver does
// almost nothing.
func BenchmarkHTTP(b *testing.B) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	defer l.Close()
	go func() {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		for in := bufio.NewReaderSize(conn, 64<<10); err == nil; {
			var r *http.Request
			if r, err = http.ReadRequest(in); err == nil {
				_, _ = io.Copy(io.Discard, r.Body)
				_, err = io.WriteString(conn, "HTTP/1.1 204 No Content\r\n\r\n")
			}
		}
	}()
	pools := httpclient.NewPools(&egress.Guard{AllowLoopback: true}, nil)
	defer pools.Close()
	var spec Spec
	if err := spec.UnmarshalJSON([]byte(`{"type": "http", "url": "http://` + l.Addr().String() + `", "batch": {"max": 100}}`)); err != nil {
		b.Fatal(err)
	}
	if err := spec.Check(); err != nil {
		b.Fatal(err)
	}
	s := NewSet(Options{HTTP: pools}).open(spec, ignore)
	messages := sampleMessages(100)
	for i := range messages {
		messages[i].Data = append(append([]byte(`{"pad":"`), bytes.Repeat([]byte("x"), 246)...), `"}`...)
	}
	b.ReportAllocs()
	b.ResetTimer()
	for n := 0; n < b.N; n += len(messages) {
		if err := deliver(b.Context(), s, messages); err != nil {
			b.Fatal(err)
		}
	}
}
