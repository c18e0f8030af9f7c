package logs

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

func TestQueueDropsWhileTheLogIsBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		unblock := make(chan struct{})
		var out bytes.Buffer
		q := NewQueue(New(writerFunc(func(b []byte) (int, error) {
			<-unblock
			return out.Write(b)
		}), "text", slog.LevelInfo))
		log := slog.New(q).With("node", "a")
		log.Info("first")
		synctest.Wait()
		for i := range queueLength + 7 {
			log.Info("line", "n", i)
		}
		began := time.Now()
		q.Flush()
		q.Flush()
		if took := time.Since(began); took != flushTimeout || q.Dropped() != 7 {
			t.Errorf("two flushes took %v and %d records were dropped; want %v and 7", took, q.Dropped(), flushTimeout)
		}
		close(unblock)
		synctest.Wait()
		text := out.String()
		if !strings.Contains(text, `too slow" count=7`) || !strings.HasSuffix(text, fmt.Sprintf("msg=line node=a n=%d\n", queueLength-1)) {
			t.Errorf("the dropped lines are not reported, or the last kept line is missing: …%s", text[len(text)-200:])
		}
	})
}

func TestQueueSurvivesAHandlerThatPanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		q := NewQueue(New(writerFunc(func(b []byte) (int, error) {
			if bytes.Contains(b, []byte("bad")) {
				panic("bug in a handler")
			}
			return out.Write(b)
		}), "text", slog.LevelInfo))
		slog.New(q).Info("bad")
		slog.New(q).Info("good")
		q.Flush()
		if !strings.Contains(out.String(), "good") || q.Dropped() != 1 {
			t.Errorf("%d records dropped, and the log is %q", q.Dropped(), &out)
		}
	})
}
