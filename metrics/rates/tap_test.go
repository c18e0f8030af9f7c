package rates

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

var feed = cluster.Key{Kind: "websocket", ID: "feed"}

func TestTapIsBounded(t *testing.T) {
	for size, want := range map[int]int{1: 1000, 1 << 10: 512, 1 << 20: 8} {
		r, data := New("a", nil), make([]byte, size)
		tap := r.OpenTap(feed)
		for range 3000 {
			r.Record(feed, 7, time.Now(), "", data)
		}
		if kept, skipped := tap.Drain(); len(kept) != want || int(skipped) != 3000-want {
			t.Errorf("messages of %d bytes: %d kept and %d skipped; want %d kept", size, len(kept), skipped, want)
		}
		r.Record(feed, 7, time.Now(), "", data)
		if kept, skipped := tap.Drain(); len(kept) != 1 || kept[0].Seq != 3001 || kept[0].Size != size || skipped != 0 {
			t.Errorf("messages of %d bytes, after a drain: %d kept and %d skipped", size, len(kept), skipped)
		}
	}
}

func TestTapCopiesMessagesOfItsResource(t *testing.T) {
	r := New("a", nil)
	tap, binary := r.OpenTap(feed), []byte{0xff, 1}
	r.Record(cluster.Key{Kind: "websocket", ID: "other"}, 7, time.Now(), "", []byte("other"))
	r.Record(feed, 7, time.Now(), "", binary)
	binary[1] = 2
	r.Record(feed, 7, time.Now(), "", []byte(strings.Repeat("€", maxMessageSize)))
	r.CloseTap(tap)
	r.Record(feed, 7, time.Now(), "", []byte("late"))
	got, _ := tap.Drain()
	if len(got) != 2 || !bytes.Equal(got[0].Binary, []byte{0xff, 1}) || got[1].Text != strings.Repeat("€", maxMessageSize/3) {
		t.Errorf("got %.20v", got)
	}
}

func TestRecordWithoutTapOnlyNotesTheTime(t *testing.T) {
	r, at, data := New("a", nil), time.UnixMilli(1e12), []byte("hello")
	r.CloseTap(r.OpenTap(feed))
	if n := testing.AllocsPerRun(100, func() { r.Record(feed, 7, at, "", data) }); n != 0 {
		t.Errorf("%v allocations per message", n)
	}
	if listed := r.Snapshot(10).Resources; len(listed) != 1 || !listed[0].LastMessage.Equal(at) {
		t.Errorf("a feed that has stalled is listed as %+v", listed)
	}
}
