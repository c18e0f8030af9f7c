package footprint

import (
	"io"
	"net"
	"testing"

	"github.com/drm-cluster/drm/test/wait"
)

func TestSocketCountsUntilItHasBeenRead(t *testing.T) {
	const size = 20_000
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	client, err := net.DialTCP("tcp", nil, listener.Addr().(*net.TCPAddr))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	server, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	measure := func() (unread, capacity int64) {
		process.update(func() { process.measureSockets(); unread, capacity = process.unread, process.capacity })
		return unread, capacity
	}
	var streams [2]Socket
	for i := range streams {
		streams[i].Conn.Store(client)
		streams[i].SetBlocked(true)
	}
	_, shared := measure()
	streams[1].SetBlocked(false)
	measure()
	if _, alone := measure(); alone < size || alone != shared {
		t.Errorf("want a shared connection to count once, got %d bytes for two streams and %d for one", shared, alone)
	}

	_, _ = server.Write(make([]byte, size)) // the wait reports a failure
	wait.Until(t, "the bytes arrive", func() bool { unread, _ := measure(); return unread >= size })
	streams[0].SetBlocked(false)
	measure()
	if unread, _ := measure(); unread < size {
		t.Errorf("want %d unread bytes to count after the sink has returned, got %d", size, unread)
	}
	if _, err := io.ReadFull(client, make([]byte, size)); err != nil {
		t.Fatal(err)
	}
	measure()
	if unread, capacity := measure(); unread+capacity != 0 {
		t.Errorf("want nothing counted once they are read, got %d of %d bytes", unread, capacity)
	}
}
