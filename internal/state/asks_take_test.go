package state

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/lease"
)

// A request is either withdrawn or taken, and its sender hears which.
func TestRequestIsEitherWithdrawnOrTaken(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints())
	batcher := runBatcher(t, s, Options{})
	for id, want := range map[string]error{"taken": ErrUnconfirmed, "withdrawn": ErrUnanswered} {
		c := claim(t, s, id)
		rs := batcher.Open(c)
		defer rs.Close()
		ctx, giveUp := context.WithCancel(testContext(t))
		defer giveUp()
		ended := make(chan error, 1)
		go func() {
			_, err := SubmitAsk(ctx, s, c.Key, "…")
			ended <- err
		}()
		<-rs.WatchAsks()
		ask := rs.Pending()[0]
		if id == "taken" {
			if isTaken, err := rs.Take(testContext(t), ask); !isTaken || err != nil {
				t.Fatalf("Take of a pending request returned %v, %v; want true", isTaken, err)
			}
		}
		giveUp()
		if err := <-ended; !errors.Is(err, want) {
			t.Errorf("%s: the sender got %v; want %v", id, err, want)
		}
		if isTaken, err := rs.Take(testContext(t), ask); isTaken || err != nil {
			t.Errorf("%s: Take of a deleted request returned %v, %v; want false", id, isTaken, err)
		}
		if found := loadState(t, s, c.Key); len(found) != 0 {
			t.Errorf("%s: the state is %v; want none", id, found)
		}
		if _, err := SubmitAsk(testContext(t), s, c.Key, "…", cluster.Guard{Path: cluster.ClaimPath(c.Key)}); !errors.Is(err, ErrOutdated) {
			t.Errorf("%s: a request whose guard fails returned %v; want ErrOutdated", id, err)
		}
	}
}

// Writes extend the timeout of a request, but only once the holder has taken it.
func TestOnlyATakenRequestMakesProgress(t *testing.T) {
	t.Parallel()
	endpoints := etcdtest.Start(t).Endpoints()
	s := open(t, endpoints)
	batcher := runBatcher(t, s, Options{})
	for id, want := range map[string]error{"answered": nil, "stuck": ErrUnconfirmed, "ignored": ErrUnanswered} {
		c := claim(t, s, id)
		rs := batcher.Open(c)
		defer rs.Close()
		// The holder takes a step whenever the sender lists keys, so it is always slower than the timeout.
		steps := 0
		sender, err := lease.Open(lease.Config{Endpoints: endpoints, Observe: func(op string, _ time.Duration, _ error) {
			var err error
			switch {
			case op == "commit" && steps == 0 && id != "ignored":
				<-rs.WatchAsks()
				_, err = rs.Take(testContext(t), rs.Pending()[0])
				steps++
			case op != "list" || id == "stuck" || steps > 6:
			case steps == 6 && id == "answered":
				err = rs.CompleteAsk(testContext(t), rs.Pending()[0])
				steps++
			default:
				err = rs.Write(testContext(t), Change{Name: "step", Value: []byte("1")})
				steps++
			}
			if err != nil {
				t.Error(err)
			}
		}})
		if err != nil {
			t.Fatal(err)
		}
		defer sender.Close()
		if _, err := SubmitAskWithin(testContext(t), 10*time.Millisecond, sender, c.Key, "…"); !errors.Is(err, want) || id == "ignored" && steps > 2 {
			t.Errorf("%s: the sender got %v after %d steps; want %v", id, err, steps, want)
		}
	}
}
