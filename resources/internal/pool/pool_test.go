package pool

import (
	"slices"
	"testing"
)

// The first user creates a value and the last destroys it. A retired value serves only its current users.
func TestAValueLastsAsLongAsItsUsers(t *testing.T) {
	var p Pool[string, int]
	made, ended := 0, []int(nil)
	create := func() int { made++; return made }
	destroy := func(v int) { ended = append(ended, v) }

	a, b := p.Open("k", create), p.Open("k", create)
	if a.Value != 1 || b.Value != 1 || p.Open("other", create).Value != 2 {
		t.Errorf("two of one key have %d and %d, and %d were made", a.Value, b.Value, made)
	}
	if p.Close(a, destroy) || len(ended) > 0 {
		t.Error("the value was closed while in use")
	}
	p.Retire("k", b.Value)
	c := p.Open("k", create)
	if c.Value != 3 {
		t.Errorf("after one was retired, the next has %d, want a new one", c.Value)
	}
	p.Close(b, destroy)
	if d := p.Open("k", create); d.Value != 3 {
		t.Error("the end of one that was retired takes away the one after it")
	} else {
		p.Close(d, destroy)
	}
	if !p.Close(c, destroy) || !slices.Equal(ended, []int{1, 3}) {
		t.Errorf("ended are %v, want each once, after its last user", ended)
	}
}
