package state

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/lease"
)

func TestHolderExecutesOperatorRequests(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints())
	c := claim(t, s, "a")
	commit(t, s, cluster.Op{Path: cluster.AskPath(c.Key, "before"), Value: []byte(`{"do":"before"}`)})
	rs := runBatcher(t, s, Options{}).Open(c)
	defer rs.Close()
	answers := map[string]bool{}
	for _, want := range []string{`{"do":"before"}`, `{"do":"drop"}`, `{"do":"drop"}`} {
		answered := make(chan error, 1)
		if strings.Contains(want, "drop") {
			go func() {
				_, err := SubmitAsk(testContext(t), s, c.Key, map[string]string{"do": "drop"})
				answered <- err
			}()
		} else {
			answered <- nil
		}
		var pending []Ask
		for late := testContext(t); len(pending) == 0; {
			select {
			case <-rs.WatchAsks():
				// A completed request may still be listed briefly.
				pending = slices.DeleteFunc(rs.Pending(), func(a Ask) bool { return answers[a.Name] })
			case <-late.Done():
				t.Fatalf("not notified of %s", want)
			}
		}
		if len(pending) != 1 || string(pending[0].Value) != want {
			t.Fatalf("asked %+v; want %s", pending, want)
		}
		if err := rs.CompleteAsk(testContext(t), pending[0], put("done", want)); err != nil {
			t.Fatal(err)
		}
		if err := <-answered; err != nil {
			t.Errorf("%s: %v", want, err)
		}
		answers[pending[0].Name] = true
	}
	if found := loadState(t, s, c.Key); found["done"] != `{"do":"drop"}` {
		t.Errorf("kept %v", found)
	}
}

// A request that was rewritten is a new request.
func TestRewrittenRequestIsKept(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints())
	c := claim(t, s, "a")
	path := cluster.AskPath(c.Key, "x")
	ask := Ask{Name: "x", Rev: commit(t, s, cluster.Op{Path: path}).Rev}
	commit(t, s, cluster.Op{Path: path, Value: []byte("again")})
	rs := runBatcher(t, s, Options{}).Open(c)
	for _, changes := range [][]Change{nil, {put("done", "…")}} {
		if err := rs.CompleteAsk(testContext(t), ask, changes...); err != nil {
			t.Errorf("answer with %d changes: %v", len(changes), err)
		}
	}
	if found, err := s.Read(testContext(t), path); err != nil || found[0].Deleted || len(loadState(t, s, c.Key)) != 1 {
		t.Errorf("the second ask: %+v, %v", found, err)
	}
}

func TestUnhandledRequestIsWithdrawn(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	s := open(t, etcd.Endpoints())
	c := claim(t, s, "held")
	for _, want := range []struct {
		key      cluster.Key
		wantText string
	}{{c.Key, "node a holds it"}, {cluster.Key{Kind: "webhook", ID: "free"}, "no node holds it"}} {
		_, err := SubmitAsk(etcdtest.ContextUntilPut(t, etcd.Endpoints(), "/drm/"+askRoot), s, want.key, "…")
		if !errors.Is(err, ErrUnanswered) || !strings.Contains(err.Error(), want.wantText) {
			t.Errorf("%s: %v; want that it was taken back, and that %s", want.key, err, want.wantText)
		}
	}
	if err := s.List(testContext(t), lease.Range{Below: askRoot}, func(b cluster.Batch) error {
		if len(b.Records) != 0 {
			t.Errorf("left behind: %+v", b.Records)
		}
		return nil
	}); err != nil {
		t.Error(err)
	}
}
