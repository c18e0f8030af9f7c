package source

import (
	"fmt"
	"strings"
	"testing"
)

// An entry that has lost its id may stand for any resource that is listed no more: none goes before it has one again,
// by this holder or the next, whatever else is put meanwhile. An id that none can have stands for none.
func TestEntryWithoutID(t *testing.T) {
	rig := newRig(t)
	s := serve(t, list("a=1", "b=1", "c=1", "d=1"))
	h := rig.hold("s", s.spec(t, ""))
	h.once(t)
	without := func(entry string, entries ...string) string {
		return strings.Replace(list(entries...), "[", "["+entry+",", 1)
	}
	for _, step := range []struct{ list, want, says string }{
		{without(`{"id": null, "url": "wss://x.example/1"}`, "a=2", "b=1"), "a=2 b=1 c=1 d=1", "2 resources of this source are listed no more; they stay while an entry has no id"},
		{without(`{"url": "wss://x.example/1"}`, "a=2", "b=1", "c=1", "d=2"), "a=2 b=1 c=1 d=2", `"entry 1": it has no id`},
		{without(`7`, "a=2", "e=1", "f=1", "g=1", "h=1"), "a=2 b=1 c=1 d=2 e=1 f=1 g=1 h=1", "3 resources"},
		{list("a=2", "e=1", "f=1", "g=1", "h=1"), "a=2 b=1 c=1 d=2 e=1 f=1 g=1 h=1", "more than max_removal (0.5) lets go at once of the 4"},
		{without(`{"id": "x/y", "url": "wss://x.example/1"}`, "a=2", "b=1", "c=1", "e=1", "f=1", "g=1", "h=1"), "a=2 b=1 c=1 e=1 f=1 g=1 h=1", `read id "x/y"`},
	} {
		s.now(says(step.list))
		h.once(t)
		rig.is(step.list, step.want, "s", step.says)
		h = rig.hold("s", s.spec(t, ""))
	}
}

// A spec is what it says and not how it is written: one that somebody has edited and put back as it was, by hand or
// with another program, is the source's again.
func TestPutBackAsItWas(t *testing.T) {
	rig := newRig(t)
	s := serve(t, list("a=1?b&c"))
	h := rig.hold("s", s.spec(t, ""))
	h.once(t)
	rig.put(socket("a"), `{"url":"wss://x.example/1?b&c","paused":true}`)
	for i, written := range []string{`{"url":"wss://x.example/1?b&c"}`, `{"url": "wss://x.example/2?b\u0026c"}` + "\n"} {
		rig.put(socket("a"), written)
		want := fmt.Sprintf("a=%d?b&c", i+2)
		s.now(says(list(want)))
		h.once(t)
		rig.is(written, want, "s", "")
	}
}

// So is an entry: one that is listed twice, in two ways to write it, is followed.
func TestListedTwiceInOtherWords(t *testing.T) {
	rig := newRig(t)
	s := serve(t, `{"data": [{"id": "a", "url": "wss://x.example/1", "headers": {"x-a": "1", "x-b": "2"}},
		{"id": "a", "url": "wss://x.example/1", "headers": {"x-b": "2", "x-a": "\u0031"}}]}`)
	rig.hold("s", s.spec(t, "")).once(t)
	rig.is("twice", "a=1", "s", "")
}

// The node stores the last good spec beside the source's records while the newest spec is invalid.
func TestLastGoodSpecIsIgnored(t *testing.T) {
	rig := newRig(t)
	rig.put("state/source/s/spec", "{}")
	rig.hold("s", serve(t, list("a=1")).spec(t, "")).once(t)
	rig.is("beside a spec", "a=1", "s", "")
}
