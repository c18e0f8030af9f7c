package polling

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// askStore is a state.Store whose watch shows what the test sends.
type askStore struct {
	*clustertest.Client
	state.Store
	changes chan cluster.Record
}

func (s askStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	return s.Client.Commit(ctx, ops)
}

func (s askStore) Read(ctx context.Context, paths ...string) ([]cluster.Record, error) {
	answer, err := s.Commit(ctx, []cluster.Op{{Read: paths}})
	if err != nil {
		return nil, err
	}
	return answer.Results[0].Read, nil
}

func (s askStore) FollowRange(ctx context.Context, _ lease.Range, out chan<- cluster.Batch) error {
	for {
		select {
		case r := <-s.changes:
			out <- cluster.Batch{Records: []cluster.Record{r}}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Each poll takes a second. The first one is at 0 s.
func TestTriggers(t *testing.T) {
	for name, test := range map[string]struct {
		triggers []float64 // in seconds
		first    error     // the result of the first poll
		asked    time.Duration
		want     string // the starts of the later polls
	}{
		"idle":          {triggers: []float64{10, 20}, want: "[10s 20s]"},
		"during a poll": {triggers: []float64{10, 10.2, 10.4, 10.6}, want: "[10s 13s]"},
		"after a 500":   {triggers: []float64{10}, first: pipeline.NewFailure(pipeline.RetryBackoff, "500"), want: "[10s 13s]"},
		"after a 429":   {triggers: []float64{10}, first: &pipeline.Failure{State: control.StateThrottled, Err: errors.New("429")}, want: "[]"},
		"poll interval": {triggers: []float64{10}, asked: time.Minute, want: "[1m0s]"},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			memory := clustertest.NewMemory(1)
			store := askStore{Client: memory.Client("n"), changes: make(chan cluster.Record)}
			batcher, c := state.New(store, state.Options{}), claim("a")
			c.Epoch, c.Held = memory.Put(cluster.ClaimPath(c.Key), `{"node":"n"}`), ctx
			var running sync.WaitGroup
			defer running.Wait()
			running.Go(func() { _ = batcher.Run(ctx) }) // always returns nil
			path := cluster.AskPath(c.Key, control.TriggerName)
			for _, at := range test.triggers {
				time.AfterFunc(time.Duration(at*float64(time.Second)), func() { store.changes <- cluster.Record{Path: path, Rev: memory.Put(path, "{}")} })
			}
			spec := decodeSpec(t, "https://api.example.com:443/", `, "interval": "24h", "min_interval": "3s", "splay": false`)
			l := newLoop(ctx, kindenv.New(kindenv.Offline()), spec, c)
			l.UseTriggers(batcher.Open(c))
			start, got := time.Now(), []time.Duration{}
			err := l.Run(func(at time.Time) (Outcome, error) {
				time.Sleep(time.Second)
				if at.Equal(start) {
					return Outcome{RetryAfter: test.asked}, test.first
				}
				got = append(got, at.Sub(start))
				return Outcome{}, nil
			})
			if fmt.Sprint(got) != test.want || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: polled after %v and ended with %v, want %s", name, got, err, test.want)
			}
			if left := memory.List(path); (len(left) > 0) != (len(got) == 0) {
				t.Errorf("%s: after %d polls, the requests are %v", name, len(got), left)
			}
		})
	}
}
