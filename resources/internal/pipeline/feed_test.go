package pipeline

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/metertest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/sink"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// testEnv is the environment of the expressions in these tests.
type testEnv struct {
	Data any `expr:"data"`
}

func (testEnv) WithData(item any) testEnv { return testEnv{item} }

// rig is a Feed whose sink is a callback. It must be used in a synctest bubble.
type rig struct {
	*Feed
	t     *testing.T
	rules Rules[testEnv]
	count *metertest.Series

	mu        sync.Mutex
	received  []sink.Message
	condition cluster.Condition
}

func newRig(t *testing.T, rules string, c cluster.Claim) *rig {
	t.Helper()
	r := &rig{t: t, count: metertest.New()}
	if err := specs.Decode([]byte(rules), &r.rules); err != nil {
		t.Fatal(err)
	}
	meter := r.count.Meter
	env := newEnv(meter, sink.Output{Receive: r.receive})
	env.Batcher = statetest.Run(t, state.EmptyStore{})
	c.Key, c.Epoch, c.Held = cluster.Key{Kind: "test", ID: "a"}, 7, t.Context()
	c.Report = func(c cluster.Condition) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.condition = c
	}
	r.Feed = Open(t.Context(), env, c, Config{EmitGaps: true, Buffer: &sink.BufferSpec{OnFull: sink.FullDropOldest}})
	r.Show(cluster.Condition{State: control.StateConnected})
	t.Cleanup(func() {
		r.CloseBuffer(nil)
		r.Close(nil)
	})
	return r
}

func (r *rig) receive(_ context.Context, m sink.Message) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if string(m.Data) == `"poison"` {
		return cluster.Permanent(errors.New("not that one"))
	}
	r.received = append(r.received, m)
	return nil
}

// send passes messages through the rules, and returns what the sink has got since the last call, as id=data.
func (r *rig) send(messages ...string) string {
	for _, text := range messages {
		value := expr.ParseData([]byte(text))
		if _, err := r.Queue(new(r.rules.Apply(r.Feed, nil, sink.Item{Type: "t", Data: []byte(text)}, value, testEnv{value}))); err != nil {
			r.t.Fatal(err)
		}
		synctest.Wait()
	}
	var got []string
	for _, m := range r.received {
		if m.Type == "drm.test.gap" {
			got = append(got, "gap")
		} else {
			got = append(got, m.ID+"="+string(m.Data))
		}
	}
	r.received = nil
	return strings.Join(got, " ")
}

// expectError checks that the status has an error with the text, or none if that is empty.
func (r *rig) expectError(text string) {
	r.t.Helper()
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.condition.Err; (err == nil) != (text == "") || !strings.Contains(fmt.Sprint(err), text) {
		r.t.Errorf("the status has the error %v, want %q", err, text)
	}
}

func TestRules(t *testing.T) {
	const list = `{"items": "data.list", "id": "data.id"}`
	for name, test := range map[string]struct{ rules, messages, want, status string }{
		"no rules":                   {`{}`, `a {"id":1}`, `7-1=a 7-2={"id":1}`, ""},
		"ids":                        {`{"id": "data.id"}`, `{"id":"a"} {"id":1e21} {} {"id":{"k":1}} text`, `a={"id":"a"} 1e21={"id":1e21} 7-3={} 7-4={"id":{"k":1}} 7-5=text`, "without an id of its own"},
		"a late id":                  {`{"id": "data.id"}`, `{} {"id":1}`, `7-1={} 1={"id":1}`, ""},
		"a misspelled id":            {`{"id": "data.di"}`, `{"id":1}`, `7-1={"id":1}`, "data.di names a member that no message has had"},
		"a misspelled part of an id": {`{"items": "data", "id": "'n' + string(data.di)"}`, `[{"id":1}]`, `n<nil>={"id":1}`, "check the spelling"},
		"no id in a heartbeat":       {`{"id": "data.a.id", "filter": "data.a != nil"}`, `{}`, ``, ""},
		"items":                      {list, `{"list":[{"id":1},{}]} {"list":{"id":2}} {"list":null}`, `1={"id":1} 7-2={} 2={"id":2}`, ""},
		"a heartbeat":                {list, `{"ping":1} {"list":[]}`, ``, ""},
		"misspelled":                 {list, `{"lst":[1]}`, ``, "items has found nothing"},
		"equal items":                {list, `{"list":[{"id":1},{"id":1}]}`, `1={"id":1} 1={"id":1}`, ""},
		"a shared id":                {list, `{"list":[{"id":1,"n":1},{"id":1,"n":2}]}`, `1-[0-9a-f]{16}={"id":1,"n":1} 1-[0-9a-f]{16}={"id":1,"n":2}`, `different items have the id "1"`},
		"items fails":                {list, `text`, `gap`, "lost a message: evaluate items"},
		"filter fails":               {`{"filter": "data.n > 1"}`, `{"n":1} {} {"n":2}`, `gap 7-2={"n":2}`, "lost a message: evaluate filter"},
		"an item fails":              {`{"items": "data", "transform": "data.n + 1"}`, `[{"n":1},{},{"n":2}]`, `7-1=2 gap 7-3=3`, "allow for missing members"},
		"a rejection":                {`{}`, `"poison" a`, `gap 7-2=a`, "lost a message: receive 7-1 of drm/test/a: not that one"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, test.rules, cluster.Claim{})
				want := strings.ReplaceAll(regexp.QuoteMeta(test.want), regexp.QuoteMeta("[0-9a-f]{16}"), "[0-9a-f]{16}")
				if got := r.send(strings.Fields(test.messages)...); !regexp.MustCompile("^" + want + "$").MatchString(got) {
					t.Errorf("the sink got %s, want %s", got, test.want)
				}
				r.expectError(test.status)
				if lost := r.count.Dropped()[metrics.DropExpression] + r.count.Dropped()[metrics.DropRefused]; lost != strings.Count(test.want, "gap") {
					t.Errorf("counted %v as dropped, want one for each gap", r.count.Dropped())
				}
			})
		})
	}
}

// A loss stays in the status for troubleDuration after the last one, through later messages and failures.
func TestLossStaysInTheStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, `{"filter": "data.n > 0"}`, cluster.Claim{})
		r.send(`{}`, `{}`, `{"n": 1}`)
		time.Sleep(refreshInterval)
		r.expectError("lost 2 messages")
		time.Sleep(time.Minute)
		r.send(`{}`)
		r.Show(cluster.Condition{State: control.StateBackingOff, Err: io.EOF})
		r.expectError("EOF; lost 3 messages")
		r.Show(cluster.Condition{State: control.StateConnected})
		time.Sleep(troubleDuration - time.Second)
		r.expectError("lost 3 messages")
		time.Sleep(time.Second)
		r.expectError("")
	})
}

// A buffer without limits holds a burst of 10 MB while the sink takes none.
func TestDefaultBufferHoldsABurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, `{}`, cluster.Claim{})
		r.mu.Lock()
		for range 50_000 {
			_ = r.Push(&sink.Item{Data: make([]byte, 200)})
		}
		r.mu.Unlock()
		if synctest.Wait(); len(r.received) != 50_000 {
			t.Errorf("the sink got %d of 50,000 messages, and %v were dropped", len(r.received), r.count.Dropped())
		}
	})
}

// The gap before a run begins where the last run has said that it does, and never at an estimate.
func TestGapBeforeARunHasOnlyAReportedStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		estimate, reported := time.Now().Add(-time.Minute), time.Now().Add(-time.Hour)
		for _, change := range []string{cluster.ChangeTakeover, cluster.ChangeHandOff, cluster.ChangeRenewed} {
			for _, want := range []time.Time{{}, reported} {
				c := cluster.Claim{Change: change, LastRun: estimate, Complete: want}
				if got := newRig(t, `{}`, c).FindGapBefore(c).From; !got.Equal(want) {
					t.Errorf("%s: the gap begins at %s, want %s", change, got, want)
				}
			}
		}
	})
}

func TestCheckpointsAreBounded(t *testing.T) {
	var c Checkpoints[uint64]
	for position := range uint64(5000) {
		c.Add(position, position)
	}
	if len(c.pending) != maxCheckpoints {
		t.Errorf("%d checkpoints are pending, want %d", len(c.pending), maxCheckpoints)
	}
	for _, step := range []struct{ settled, want uint64 }{{10, 10}, {4998, maxCheckpoints - 2}, {4999, 4999}} {
		if got, found := c.TakeSettled(step.settled); got != step.want || !found {
			t.Errorf("with %d settled the checkpoint is %d (%t), want %d", step.settled, got, found, step.want)
		}
	}
}

// A failed background refresh stays in the status until a refresh succeeds: a retry, or one on demand after a refusal.
func TestStatusShowsAFailedRefresh(t *testing.T) {
	for _, failure := range []error{errors.New("503"), tokens.ErrRefused} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, `{}`, cluster.Claim{})
			repairedAt := time.Now().Add(time.Hour)
			login := tokens.Login{Secret: "s", RefreshToken: "r", Request: func(context.Context, string) (tokens.Grant, error) {
				if time.Now().Before(repairedAt) {
					return tokens.Grant{}, failure
				}
				return tokens.Grant{AccessToken: "a", Lifetime: 24 * time.Hour}, nil
			}}
			r.Tokens.KeepFresh(t, func() (tokens.Login, error) { return login, nil })
			time.Sleep(time.Hour - time.Second)
			r.expectError("a background refresh of the token has failed: " + failure.Error())
			time.Sleep(10 * time.Minute)
			if errors.Is(failure, tokens.ErrRefused) {
				if _, err := r.Tokens.Obtain(t.Context(), login); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(time.Second)
			r.expectError("")
		})
	}
}

// newEnv returns an Env without a node.
func newEnv(meter metrics.Meter, to sink.Output) *kindenv.Env {
	c := kindenv.Offline()
	c.Meter, c.Output = meter, to
	return kindenv.New(c)
}
