package logs

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A long value is truncated, and marked as such.
func TestValuesAreCut(t *testing.T) {
	long := strings.Repeat("ü", maxValueBytes)
	for _, format := range []string{"text", "json"} {
		var log bytes.Buffer
		slog.New(New(&log, format, slog.LevelInfo)).Info("a", "key", long, "err", errors.New(long), "gap", 1500*time.Millisecond, "none", error(nil))
		if got := log.String(); len(got) > 3*maxValueBytes || strings.Count(got, "ü…") != 2 || !strings.Contains(got, "1.5s") {
			t.Errorf("%s: %d bytes: %.200s", format, len(got), got)
		}
	}
}

// The lines that runners log about thousands of resources are rate-limited across derived loggers, and the number of
// suppressed lines is logged.
func TestLogLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		log := slog.New(Limit(New(&out, "text", slog.LevelInfo)))
		for i := range 5 * linesPerSecond {
			log.With("resource", fmt.Sprint("r", i)).Warn("connection lost")
		}
		log.Error("always said")
		time.Sleep(time.Second)
		log.Info("the next second")
		got := out.String()
		if n := strings.Count(got, "connection lost"); n != linesPerSecond {
			t.Errorf("%d lines in a second; want %d", n, linesPerSecond)
		}
		for _, want := range []string{"always said", "the next second", fmt.Sprintf("count=%d", 4*linesPerSecond)} {
			if !strings.Contains(got, want) {
				t.Errorf("no %q in the log", want)
			}
		}
		out.Reset()
		log = slog.New(Limit(New(&out, "text", slog.LevelDebug)))
		for range 2 * linesPerSecond {
			log.Warn("connection lost")
		}
		if n := strings.Count(out.String(), "connection lost"); n != 2*linesPerSecond {
			t.Errorf("%d lines at level debug; want all %d", n, 2*linesPerSecond)
		}
	})
}

// A resource that logs for each event hides neither the lines of others nor its own other lines.
func TestOneResourceLeavesRoomInTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		log := slog.New(Limit(New(&out, "text", slog.LevelInfo)))
		for range 2 {
			out.Reset()
			for range linesPerSecond {
				log.With("kind", "webhook").With("resource", "a").Warn("lost")
				log.Warn("lost", "kind", "webhook", "resource", "a")
			}
			log.Warn("lost", "kind", "webhook", "resource", "b")
			log.Warn("lost", "kind", "redis", "resource", "a")
			log.Warn("failing", "kind", "webhook", "resource", "a")
			for text, want := range map[string]int{"lost kind=webhook resource=a": 10, "resource=b": 1, "redis": 1, "failing": 1} {
				if got := strings.Count(out.String(), text); got != want {
					t.Errorf("want %d lines with %q, got %d", want, text, got)
				}
			}
			time.Sleep(time.Second)
		}
	})
}
