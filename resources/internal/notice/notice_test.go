package notice

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

const token = "a81Kq0Zt7Lm29XwP4r"

var key = cluster.Key{Kind: "feed", ID: "a"}

// memoryStore adapts the in-memory store to a Batcher that gets no operator requests.
type memoryStore struct{ *clustertest.Client }

func (s memoryStore) Read(ctx context.Context, paths ...string) ([]cluster.Record, error) {
	answer, err := s.Commit(ctx, []cluster.Op{{Read: paths}})
	if err != nil {
		return nil, err
	}
	return answer.Results[0].Read, nil
}

func (memoryStore) List(context.Context, lease.Range, func(cluster.Batch) error) error { return nil }

func (memoryStore) FollowRange(ctx context.Context, _ lease.Range, _ chan<- cluster.Batch) error {
	<-ctx.Done()
	return ctx.Err()
}

// scenario runs one resource through a script.
type scenario struct {
	t          *testing.T
	memory     *clustertest.Memory
	notifier   *Notifier
	claim      cluster.Claim
	watcher    *Watcher
	stop, kill context.CancelFunc

	mu         sync.Mutex
	downUntil  time.Time // the topic returns errors
	loseAnswer bool      // but stores the event
	ids, types []string
}

func (s *scenario) publish(_ context.Context, all []events.Event, _ bool) []events.Receipt {
	s.mu.Lock()
	defer s.mu.Unlock()
	e, down := all[0], time.Now().Before(s.downUntil)
	if strings.Contains(string(e.Data), token) {
		s.t.Errorf("the notice has the token: %s", e.Data)
	}
	if (!down || s.loseAnswer) && !slices.Contains(s.ids, e.ID) {
		s.ids, s.types = append(s.ids, e.ID), append(s.types, strings.TrimPrefix(e.Type, "drm.feed."))
	}
	if down {
		return []events.Receipt{{Err: cluster.ErrRefused}}
	}
	return []events.Receipt{{}}
}

func (s *scenario) startRun() {
	held, kill := context.WithCancel(s.t.Context())
	ctx, stop := context.WithCancel(held)
	s.stop, s.kill = stop, kill
	s.claim = cluster.Claim{Key: key, Held: held, Epoch: s.memory.Put(cluster.ClaimPath(key), "{}"), Report: func(cluster.Condition) {}}
	s.watcher = s.notifier.Watch(ctx, &s.claim, Spec{Topic: "ops"})
	s.claim.Report(cluster.Condition{State: "ready"})
}

// playStep plays a duration, an action, or a state to report.
func (s *scenario) playStep(step string) {
	if d, err := time.ParseDuration(step); err == nil {
		time.Sleep(d)
		return
	}
	switch step {
	case "CRASH":
		s.kill()
		fallthrough
	case "MOVE":
		s.stop()
		s.watcher.Close(nil)
		s.startRun()
	case "FATAL":
		s.watcher.Close(cluster.Permanent(errors.New("closed with code 4004")))
	case "LOSS":
		s.watcher.SetLoss(1, errors.New("refused "+token))
	case "LOSS_ENDS":
		s.watcher.SetLoss(0, nil)
	case "REFUSED":
		s.watcher.SetRefusal(errors.New("refused " + token))
	case "ACCEPTED":
		s.watcher.SetRefusal(nil)
	case "DOUBTED":
		s.claim.Report(cluster.Condition{State: "auth_failed", Err: tokens.ErrUnconfirmed})
	case "FENCE":
		s.memory.Put(cluster.ClaimPath(key), "{}")
	case "RECREATE":
		s.memory.Delete(cluster.ResourcePath(key))
		fallthrough
	case "EDIT":
		s.memory.Put(cluster.ResourcePath(key), "{}")
		s.playStep("MOVE")
	case "TOPIC_DOWN", "ANSWERS_LOST":
		s.mu.Lock()
		defer s.mu.Unlock()
		s.downUntil, s.loseAnswer = time.Now().Add(20*time.Second), step == "ANSWERS_LOST"
	case "SLOW":
		s.claim.Report(cluster.Condition{State: "sink_blocked", Err: limit.ErrSlow})
	case "ready", "connected", "waiting", "connecting":
		s.claim.Report(cluster.Condition{State: step})
	default:
		s.claim.Report(cluster.Condition{State: step, Err: errors.New("refused " + token)})
	}
}

func TestNotices(t *testing.T) {
	for name, test := range map[string]struct{ script, want string }{
		"healthy":            {"waiting 1h connected 1h MOVE ready 1h", ""},
		"slow reconnect":     {"connected 1h backing_off 30s connecting connected 1h", ""},
		"short connections":  {strings.Repeat("connected 2s backing_off 3s ", 9), ""},
		"renewed token":      {"connected 1h auth_failed 1s connected 1h", ""},
		"outage":             {"silent 1s backing_off 10s", "failing"},
		"long pause":         {"throttled 3m", "failing"},
		"flapping":           {strings.Repeat("connected 10ms backing_off 3s ", 9), "failing"},
		"two outages":        {"sink_blocked 1h connected 6s MOVE connected 6s silent 1h ready 1s", "failing recovered failing recovered"},
		"worse":              {"backing_off 1h auth_failed 1h backing_off 1h", "failing auth_failed"},
		"revoked":            {"auth_failed 9s waiting connecting auth_failed MOVE 1h auth_failed 1h CRASH silent 1h FATAL", "auth_failed"},
		"rejected later":     {strings.Repeat("connected 3s auth_failed 9s ", 3), "auth_failed"},
		"new credentials":    {"auth_failed 3s EDIT ready 1s CRASH ready 1s", "auth_failed recovered"},
		"created again":      {"auth_failed 3s RECREATE auth_failed 3s", "auth_failed auth_failed"},
		"topic down":         {"TOPIC_DOWN auth_failed 3s ready 1m", "auth_failed recovered"},
		"crash before":       {"TOPIC_DOWN auth_failed 3s CRASH 1m", "auth_failed"},
		"crash after":        {"ANSWERS_LOST auth_failed 3s CRASH auth_failed 1m", "auth_failed"},
		"fatal":              {"TOPIC_DOWN connected FATAL", "failing"},
		"fatal again":        {"FATAL EDIT connected 2s FATAL EDIT connected 6s", "failing recovered"},
		"loss":               {"connected 1h LOSS 2s ready 1m LOSS 1h", "failing"},
		"loss ends":          {"ready LOSS 5m LOSS_ENDS 1s", "failing recovered"},
		"loss in an outage":  {"sink_blocked 1h LOSS 1m connected 1m", "failing failing"},
		"outage after loss":  {"connected 1h LOSS 1m backing_off 1h", "failing failing"},
		"loss at the end":    {"connected 1h LOSS MOVE connected 6s", "failing recovered"},
		"long queue":         {"connected 1h backing_off 1s waiting 1h connecting 1s connected 1h", ""},
		"hung after a queue": {"connected 1h backing_off 1s waiting 1h connecting 3m", "failing"},
		"slow sink":          {"connected 1h " + strings.Repeat("SLOW 20s SLOW 20s connected 10ms ", 9), ""},
		"stuck sink":         {"connected 1h SLOW 3m", "failing"},
		"refused while open": {"connected 1h REFUSED 1m REFUSED backing_off 1s connected 1h", "auth_failed"},
		"accepted again":     {"connected 1h REFUSED 1m ACCEPTED 1s", "auth_failed recovered"},
		"accepted, but down": {"connected 1h REFUSED auth_failed 1m ACCEPTED 1h", "auth_failed"},
		"mistaken refusal":   {"connected 1h DOUBTED 9s connected 1h", ""},
		"confirmed refusal":  {"DOUBTED 3s REFUSED 5s auth_failed 1h", "auth_failed"},
		"fenced":             {"1s FENCE auth_failed 1h", ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &scenario{t: t, memory: clustertest.NewMemory(1)}
				batcher := state.New(memoryStore{s.memory.Client("n")}, state.Options{})
				go func() { _ = batcher.Run(t.Context()) }()
				s.notifier = NewNotifier(batcher, s.publish, slog.New(slog.DiscardHandler))
				s.memory.Put(cluster.ResourcePath(key), "{}")
				s.startRun()
				for step := range strings.FieldsSeq(test.script) {
					s.playStep(step)
				}
				synctest.Wait()
				if got := strings.Join(s.types, " "); got != test.want {
					t.Errorf("published %q, want %q", got, test.want)
				}
				if s.watcher.outbox.done != nil || s.watcher.timer != nil && test.want != "" {
					t.Error("a worker or a timer remains")
				}
				if test.want == "" && len(s.memory.List(state.NoticesRoot)) > 0 {
					t.Error("a record was written without a notice")
				}
			})
		})
	}
}
