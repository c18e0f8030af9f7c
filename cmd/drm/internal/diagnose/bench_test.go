package diagnose

import (
	"strings"
	"testing"
	"time"
)

// The verdict on a TTL depends on the slowest renewal and on etcd's election timeout.
func TestTTLVerdict(t *testing.T) {
	const s, ms = time.Second, time.Millisecond
	for _, test := range []struct {
		granted, margin, slowest, least time.Duration
		suits                           bool
		wantText                        string
	}{
		{8 * s, 3 * s, 50 * ms, 2 * s, true, "The shortest suitable value is --ttl 6s"},
		{8 * s, 3 * s, 1400 * ms, 2 * s, true, "keep running for 3.92s"},
		{8 * s, 3 * s, 2 * s, 2 * s, false, "Use --ttl 10s, or find out why etcd is slow"},
		{26 * s, 11667 * ms, 50 * ms, 8 * s, true, "about 5s, so nodes raise a shorter TTL to 26s"},
		{5 * s, 3 * s, 300 * ms, 2 * s, false, "Use --ttl 6s"},
	} {
		v := evaluateTTL(test.granted, test.margin, test.slowest, test.least)
		if v.Suits != test.suits || !strings.Contains(v.Message, test.wantText) {
			t.Errorf("%v, slowest %v, least %v: %+v; want suits %v and %q", test.granted, test.slowest, test.least, v, test.suits, test.wantText)
		}
	}
}
