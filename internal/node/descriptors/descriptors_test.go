package descriptors

import (
	"net"
	"testing"
)

func TestDivide(t *testing.T) {
	for limit, want := range map[int]Shares{
		0: {}, 300: {300, 225, 263}, 1024: {1024, 896, 960}, 1 << 20: {1 << 20, 1<<20 - 128, 1<<20 - 64},
	} {
		if got := divideLimit(limit); got != want {
			t.Errorf("of %d: %+v, want %+v", limit, got, want)
		}
	}
}

// The listener refuses connections that would use the reserved descriptors, and accepts again when some are free.
func TestThePortLeavesDescriptorsToEtcd(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	call := func() net.Conn {
		c, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	refused := call()
	go func() { _, _ = limitedListener{l, 1}.Accept() }()
	if _, err := refused.Read(make([]byte, 1)); err == nil {
		t.Error("a caller was served with a descriptor that is kept for etcd")
	}
	l2, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l2.Close()
	go func() { _, _ = net.Dial("tcp", l2.Addr().String()) }()
	if _, err := (limitedListener{l2, 1 << 20}).Accept(); err != nil {
		t.Error(err)
	}
}
