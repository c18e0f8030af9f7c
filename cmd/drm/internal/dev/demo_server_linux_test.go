package dev

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"testing"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/base/tcp"
)

// On a loaded machine the next holder may connect before the old socket's reader has seen the close. That does not
// count as "connected twice", but two open sockets do.
func TestFeedDetectsAnUnreadClose(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	d := startDemoServer(listener)
	defer d.close()
	accepted := make(chan *websocket.Conn, 1)
	unread := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, _ := new(websocket.Upgrader).Upgrade(w, r, nil)
		accepted <- conn
	}))
	defer unread.Close()
	var sockets []*demoSocket
	for epoch := range int64(3) {
		holder, _, err := websocket.DefaultDialer.Dial("ws://"+unread.Listener.Addr().String(), nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = holder.Close() })
		s := &demoSocket{Conn: <-accepted, id: "till", epoch: epoch}
		if d.addSocket(s) {
			sockets = append(sockets, s)
		}
		if epoch == 0 {
			_ = holder.Close()
			for tcp.IsEstablished(s.NetConn().(*net.TCPConn)) { // wait until the kernel has seen the close
				runtime.Gosched()
			}
		}
	}
	for _, s := range sockets {
		d.removeSocket(s)
	}
	var reported []string
	for len(d.events) > 0 {
		e := <-d.events
		reported = append(reported, fmt.Sprint(e.epoch, e.open))
	}
	if want := []string{"0 true", "0 false", "1 true", "2 true", "1 false", "2 false"}; !slices.Equal(reported, want) {
		t.Errorf("reported epochs, and whether they are open: %q; want %q", reported, want)
	}
}
