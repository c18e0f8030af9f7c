package pipeline

import (
	"strings"
	"testing"
	"time"
)

// A script has the steps of a reader: data=D is a read that waits for D and gets data, part=D the same within a
// message, end=D a read that fails after D, and away=D time spent elsewhere.
func TestWatermark(t *testing.T) {
	for name, c := range map[string]struct{ script, want string }{
		"nothing arrives":              {"end=1m", "0s"},
		"a dead connection":            {"data=1s data=1s end=12s", "2s"},
		"closed after the last data":   {"data=1s data=1s end=0s", "1s"},
		"a burst":                      {"data=1s data=1s data=0s away=1ms data=0s", "1s"},
		"a stalled process":            {"data=1s data=20s data=0s end=0s", "1s"},
		"stuck in a message":           {"data=1s data=1s part=500ms", "1s"},
		"a link that is too slow":      {strings.Repeat("data=20ms part=200ms ", 10), "unknown"},
		"a backlog":                    {"data=1s away=1m data=0s data=100ms data=100ms", "unknown"},
		"dead after a backlog":         {"data=1s away=1m data=0s end=1h", "unknown"},
		"a slow sink":                  {strings.Repeat("data=20ms away=50ms ", 100), "unknown"},
		"caught up after a backlog":    {"data=1s away=1m data=0s data=2m data=1s", "3m1s"},
		"held up, but nothing arrived": {"data=1s away=1m end=1s", "1s"},
	} {
		opened := time.Now()
		w, now := NewWatermark(opened), opened
		for step := range strings.FieldsSeq(c.script) {
			what, length, _ := strings.Cut(step, "=")
			d, _ := time.ParseDuration(length)
			if what != "away" {
				w.RecordRead(now, now.Add(d), what != "end", what == "part")
			}
			now = now.Add(d)
		}
		got := "unknown"
		if from := w.FindGapStart(); !from.IsZero() {
			got = from.Sub(opened).String()
		}
		if got != c.want {
			t.Errorf("%s: the gap begins at %s, want %s", name, got, c.want)
		}
		if w.Replays = true; !w.FindGapStart().IsZero() {
			t.Errorf("%s: the gap of a replay begins at %s, want no start", name, w.FindGapStart())
		}
	}
}
