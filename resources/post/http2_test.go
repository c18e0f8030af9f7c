package post

import (
	"bytes"
	"errors"
	"net"
	"net/http"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
)

// hungUp is a connection whose reader is late: writes fail before the server's last frames are read.
type hungUp struct {
	net.Conn
	last  bytes.Buffer
	ended atomic.Bool
}

func (c *hungUp) Read(to []byte) (int, error) {
	time.Sleep(time.Millisecond)
	return c.last.Read(to)
}

func (c *hungUp) Write(b []byte) (int, error) {
	if c.ended.Load() {
		return 0, syscall.EPIPE
	}
	return len(b), nil
}

func (*hungUp) Close() error { return nil }

// A server that is deployed anew says GOAWAY and hangs up. What it said counts, even if a write finds the end first.
func TestGoAwayIsReadAfterAWriteHasFailed(t *testing.T) {
	for name, goAway := range map[string]bool{"GOAWAY": true, "no word": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				defer time.Sleep(time.Second) // for the reader to end
				c, l := &hungUp{}, &line{}
				frames := http2.NewFramer(&c.last, nil)
				_ = frames.WriteSettings()
				if goAway {
					_ = frames.WriteGoAway(0, http2.ErrCodeNo, nil)
				}
				if err := l.open(c); err != nil {
					t.Fatal(err)
				}
				c.ended.Store(true)
				_, err := l.stream(t.Context(), &request{url: "https://hooks.example/", header: http.Header{}, body: []byte("{}")})
				if known := errors.As(err, new(untaken)); err == nil || known != goAway {
					t.Errorf("known not to be taken: %t (%v); want %t", known, err, goAway)
				}
			})
		})
	}
}
