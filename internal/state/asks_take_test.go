package state

import (
	"context"
	"errors"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// A request is either withdrawn or taken, and its sender hears which.
func TestRequestIsEitherWithdrawnOrTaken(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints())
	book := runBook(t, s, Options{})
	for id, want := range map[string]error{"taken": ErrUnconfirmed, "withdrawn": ErrUnanswered} {
		c := claim(t, s, id)
		p := book.Page(c)
		defer p.Close()
		ctx, giveUp := context.WithCancel(testContext(t))
		defer giveUp()
		ended := make(chan error, 1)
		go func() {
			_, err := Request(ctx, s, c.Key, "…")
			ended <- err
		}()
		<-p.Asked()
		ask := p.Pending()[0]
		if id == "taken" {
			if isTaken, err := p.Take(testContext(t), ask); !isTaken || err != nil {
				t.Fatalf("Take of a pending request returned %v, %v; want true", isTaken, err)
			}
		}
		giveUp()
		if err := <-ended; !errors.Is(err, want) {
			t.Errorf("%s: the sender got %v; want %v", id, err, want)
		}
		if isTaken, err := p.Take(testContext(t), ask); isTaken || err != nil {
			t.Errorf("%s: Take of a deleted request returned %v, %v; want false", id, isTaken, err)
		}
		if found := loadState(t, s, c.Key); len(found) != 0 {
			t.Errorf("%s: the state is %v; want none", id, found)
		}
		if _, err := Request(testContext(t), s, c.Key, "…", cluster.Guard{Path: cluster.ClaimPath(c.Key)}); !errors.Is(err, ErrOutdated) {
			t.Errorf("%s: a request whose guard fails returned %v; want ErrOutdated", id, err)
		}
	}
}
