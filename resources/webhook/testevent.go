package webhook

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/state"
)

const (
	actionTest Action = "test"
	// headerTest marks the request of a test event.
	headerTest = "Drm-Test"
	// maxTestResults is how many results of test events the ledger keeps.
	maxTestResults = 8
	// answerMargin is the time that a holder needs to store the result of a test event.
	answerMargin = time.Second
)

// TestEvent is an event for one webhook that is not published. Empty fields have defaults.
type TestEvent struct {
	Type string          `json:"type,omitempty"` // default: drm.test
	Data json.RawMessage `json:"data,omitempty"` // default: {"test": true}
}

// TestResult is the receiver's answer to a test event.
type TestResult struct {
	ID        string `json:"id"` // sent as webhook-id
	Delivered bool   `json:"delivered"`
	Took      string `json:"took"`
	Status    int    `json:"status,omitempty"` // 0: there was no answer
	Error     string `json:"error,omitempty"`
	Response  string `json:"response,omitempty"` // at most log_response_bytes of the body
}

// testAsk is the ask for a test event.
type testAsk struct {
	Do Action `json:"do"`
	TestEvent
	ID      string           `json:"id"`
	Timeout cluster.Duration `json:"timeout,omitempty"` // shortens the spec's
}

// Test has the holder send one test event, with the webhook's credentials, signature, transform and network rules. The
// event bypasses filter, queue, limits and breaker, is sent even by a disabled webhook, and is never retried. Errors are
// those of Carry; a failed request is a result.
func (o *Operator) Test(ctx context.Context, id string, e TestEvent) (TestResult, error) {
	ask := testAsk{Do: actionTest, TestEvent: e, ID: "test_" + strings.ToLower(rand.Text())}
	if _, err := o.loadLedger(ctx, id); err != nil {
		return TestResult{}, err
	}
	if deadline, ok := ctx.Deadline(); ok {
		left := time.Until(deadline)
		ask.Timeout = cluster.Duration(max(left-answerMargin, left/2).Round(100 * time.Millisecond))
	}
	k := cluster.Key{Kind: Kind, ID: id}
	if _, err := state.Request(ctx, o.store, k, ask); err != nil {
		return TestResult{}, err
	}
	paths := make([]string, maxTestResults)
	for i := range paths {
		paths[i] = cluster.StatePath(k, testsDir+strconv.Itoa(i))
	}
	found, err := o.store.Read(ctx, paths...)
	if err != nil {
		return TestResult{}, fmt.Errorf("read the result of the test: %w", err)
	}
	for _, r := range found {
		var result TestResult
		if json.Unmarshal(r.Value, &result) == nil && result.ID == ask.ID {
			return result, nil
		}
	}
	return TestResult{}, fmt.Errorf("%w: it has stored no result; if it runs an older release, upgrade it", ErrRefused)
}

// testEvents tracks the test events of a run.
type testEvents struct {
	results   chan finishedTest
	abandoned chan struct{} // closed when the loop no longer receives results
	inFlight  int
	finished  int // selects the ledger entry for the next result
}

// finishedTest is the result for one ask.
type finishedTest struct {
	ask    state.Ask
	result TestResult
}

// startTest sends a test event on another goroutine.
func (lp *loop) startTest(ask state.Ask, t testAsk) {
	e := events.Event{
		Topic: "drm.test", ID: t.ID, Type: cmp.Or(t.Type, "drm.test"), Source: "drm/" + lp.claim.Key.String(), Time: time.Now().UTC(),
		ContentType: resources.ContentJSON, Data: t.Data,
	}
	if e.Data == nil {
		e.Data = []byte(`{"test":true}`)
	}
	timeout, denied := time.Duration(cmp.Or(t.Timeout, lp.spec.Timeout)), lp.admission.admitTest()
	lp.tests.inFlight++
	lp.group.Go(func() {
		ctx, cancel := resources.WithTimeout(lp.ctx, timeout, fmt.Errorf("no answer within %s", timeout))
		defer cancel()
		o := outcome{err: denied}
		if denied == nil {
			o = lp.sender.attempt(ctx, e, 0, lp.claim.Epoch)
		}
		result := TestResult{ID: e.ID, Delivered: o.verdict == delivered, Took: o.duration.Round(time.Millisecond).String(), Status: o.status, Response: o.body}
		if o.err != nil {
			result.Error = o.err.Error()
		}
		select {
		case lp.tests.results <- finishedTest{ask, result}:
		case <-lp.tests.abandoned:
		}
	})
}

// finishTest stores the result of a test event, and answers its ask afterwards.
func (lp *loop) finishTest(t finishedTest) {
	name := testsDir + strconv.Itoa(lp.tests.finished%maxTestResults)
	lp.tests.finished++
	lp.tests.inFlight--
	lp.lane.changes[name] = append(lp.lane.changes[name], state.Change{Name: name, Value: mustMarshal(t.result)})
	lp.writer.addAnswer(t.ask)
}
