package httpclient

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
)

// BenchmarkPost compares a 1 KiB POST by drm with one by plain net/http, on reused and on fresh connections. The cost
// includes the receiver.
func BenchmarkPost(b *testing.B) {
	body := bytes.Repeat([]byte("x"), 1<<10)
	for _, secure := range []string{"http", "https"} {
		handler := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) })
		s := httptest.NewUnstartedServer(handler)
		if secure == "https" {
			s.StartTLS()
		} else {
			s.Start()
		}
		b.Cleanup(s.Close)
		b.Run(secure+"/drm", func(b *testing.B) {
			pools := NewPools(&egress.Guard{AllowLoopback: true}, nil)
			b.Cleanup(pools.Close)
			to := DefaultTarget()
			to.Description = &placeholder.Request[placeholder.Common]{URL: placeholder.URL[placeholder.Common]{Outline: s.URL}}
			to.TLS.InsecureSkipVerify = true
			client := pools.Open(&to, egress.Network{}, 0, newCache(b.Context(), b))
			runParallel(b, func(pb *testing.PB) {
				for pb.Next() {
					if resp, err := client.Post(b.Context(), Message{ID: "e", Header: http.Header{"Content-Type": {"text/plain"}}, Body: body}); err != nil || resp.Status != http.StatusOK {
						b.Error(resp, err)
					}
				}
			})
		})
		for name, alone := range map[string]bool{"kept": false, "one for each": true} {
			b.Run(secure+"/plain, "+name, func(b *testing.B) {
				client := s.Client()
				transport := client.Transport.(*http.Transport).Clone()
				transport.DisableKeepAlives, transport.MaxIdleConnsPerHost = alone, 100
				b.Cleanup(transport.CloseIdleConnections)
				runParallel(b, func(pb *testing.PB) {
					for pb.Next() {
						resp, err := (&http.Client{Transport: transport}).Post(s.URL, "text/plain", bytes.NewReader(body))
						if err != nil {
							b.Error(err)
							return
						}
						_, _ = io.Copy(io.Discard, resp.Body)
						_ = resp.Body.Close()
					}
				})
			})
		}
	}
}

// runParallel runs loop on many goroutines and reports the CPU time per iteration.
func runParallel(b *testing.B, loop func(*testing.PB)) {
	used := func() time.Duration {
		var u syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
			b.Fatal(err)
		}
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	b.SetParallelism(16)
	before := used()
	b.RunParallel(loop)
	b.ReportMetric(float64((used()-before).Nanoseconds())/float64(b.N)/1e3, "cpu-µs/op")
}
