package eventlog

import (
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/cloudevent"
)

func TestPositionsAreOrderedByRevisionThenName(t *testing.T) {
	ordered := []events.Position{{}, {Rev: 9, Name: "a/1"}, {Rev: 10}, {Rev: 10, Name: "a/1"}, {Rev: 10, Name: "b/0"}, {Rev: 11}}
	if !slices.IsSortedFunc(ordered, events.Position.Compare) || slices.IsSortedFunc([]events.Position{ordered[4], ordered[3]}, events.Position.Compare) {
		t.Errorf("%v is not in the order of positions", ordered)
	}
	for _, p := range ordered {
		if again, err := ParsePosition(p.String()); err != nil || again != p {
			t.Errorf("%v was read back as %v, %v", p, again, err)
		}
	}
	for _, wrong := range []string{"", "x", "-1", "/orders"} {
		if p, err := ParsePosition(wrong); err == nil {
			t.Errorf("%q was read as %v", wrong, p)
		}
	}
}

func TestIDsAreSafeForReceivers(t *testing.T) {
	long := strings.Repeat("x", 64)
	for _, c := range []struct {
		name         string
		created, rev int64
		want         string // "" for derived
	}{
		{"order-1_A", 5, 5, "order-1_A"},
		{long, 5, 5, long},
		{"order-1", 5, 7, "order-1-r7"},
		{long, 5, 7, ""},
		{long + "x", 5, 5, ""},
		{"a.b", 5, 5, ""},
		{"a/b", 5, 5, ""},
		{"ümläut", 5, 5, ""},
		{strings.Repeat("ü", 2500), 5, 5, ""},
	} {
		id := idOfKey(c.name, c.created, c.rev)
		if !cloudevent.ValidID(id) || (c.want != "" && id != c.want) || (c.want == "" && !strings.HasPrefix(id, "evt_")) {
			t.Errorf("the ID of %.20q (created %d, written %d) is %q; want %q", c.name, c.created, c.rev, id, c.want)
		}
	}
	if idOfKey("a.b", 5, 5) == idOfKey("a.b", 6, 6) || idOfKey("a.b", 5, 5) == idOfKey("a/b", 5, 5) || idOfKey(long, 5, 7) == idOfKey(long, 5, 8) {
		t.Error("two events have the same ID")
	}
}
