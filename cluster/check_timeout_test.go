package cluster

import (
	"encoding/json"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// sleepingRunner has a Check that accepts every spec after some time.
type sleepingRunner struct {
	Runner
	takes time.Duration
}

func (r sleepingRunner) Check(json.RawMessage) error {
	time.Sleep(r.takes)
	return nil
}

// The time in which a node stands still, as under a CPU limit, doesn't count toward the timeout of a check.
func TestCheckTimeoutExcludesAStall(t *testing.T) {
	const stall = time.Minute
	for own, want := range map[time.Duration]error{checkTimeout - time.Second/10: nil, checkTimeout + time.Second/10: errCheckOverdue} {
		synctest.Test(t, func(t *testing.T) {
			l := &Loop{cfg: Config{Runners: map[string]Runner{"x": sleepingRunner{takes: stall + own}}}, results: make(chan func())}
			var verdicts []error
			l.checkSpec(Key{Kind: "x", ID: "a"}, []byte("{}"), func(err error) { verdicts = append(verdicts, err) })
			go func() {
				defer close(l.results)
				l.runChecks(l.checks.queued, nil)
			}()
			time.Sleep(stall) // runChecks stands still too, in its first report
			for apply := range l.results {
				apply()
			}
			if !errors.Is(verdicts[0], want) || verdicts[len(verdicts)-1] != nil {
				t.Errorf("a check of %v beside a stall: want first the verdict %v and finally nil, got %v", own, want, verdicts)
			}
		})
	}
}
