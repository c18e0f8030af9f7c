package drmtest_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/drmtest"
	"github.com/drm-cluster/drm/internal/node"
)

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func getStatus(t *testing.T, n *drmtest.Node, kind, id string) drm.Status {
	t.Helper()
	status, err := n.Get(t.Context(), kind, id)
	mustSucceed(t, err)
	return status
}

type feedSpec struct {
	URL   string `json:"url"`
	Pages int    `json:"pages"`
}

func (s *feedSpec) Validate() error {
	if s.URL == "" {
		return errors.New("url is missing")
	}
	s.Pages = max(s.Pages, 1)
	return nil
}

func TestTypedKeepsTheLastValidSpec(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		started := make(chan feedSpec, 10)
		hold := func(ctx context.Context, r *drm.Resource, spec feedSpec) error { started <- spec; return rest(ctx, r) }
		a := c.Start("a", func(n *drm.Node) {
			n.Handle("value", drm.Typed(hold))
			n.Handle("pointer", drm.Typed(func(ctx context.Context, r *drm.Resource, spec *feedSpec) error { return hold(ctx, r, *spec) }))
		})
		for _, kind := range []string{"value", "pointer"} {
			for spec, want := range map[string]string{
				`{}`:                              "url is missing",
				`null`:                            "url is missing",
				`[]`:                              "must be a JSON object",
				`{"url": "u", "pages": "two"}`:    "pages",
				`{"url": "u", "weight": 0.5}`:     "weight must be a whole number (drm reserves",
				`{"url": "u", "weight": 0}`:       "rename it",
				`{"url": "u", "paused": "no"}`:    "paused must be true or false (drm reserves",
				`{"url": "u", "requires": ["a"]}`: "requires must be an object of strings (drm reserves",
			} {
				id := fmt.Sprintf("%x", spec)
				mustSucceed(t, a.Put(t.Context(), kind, id, `{"url": "u", "weight": 2, "newer": true}`))
				if got := <-started; got != (feedSpec{"u", 1}) {
					t.Errorf("%s: started with %+v", kind, got)
				}
				epoch := getStatus(t, a, kind, id).Epoch
				if err := a.Put(t.Context(), kind, id, spec); err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("Put of %s: %v", spec, err)
				}
				c.Put(kind, id, spec)
				time.Sleep(3 * time.Second)
				if s := getStatus(t, a, kind, id); s.Phase != "troubled" || !strings.Contains(s.Reason, want) || s.Epoch != epoch || len(started) > 0 {
					t.Errorf("after %s: %+v, and %d restarts", spec, s, len(started))
				}
			}
		}
	})
}

func TestSingletonRunsOnlyWhereItIsDeclared(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		started := make(chan string, 10)
		declare := func(n *drm.Node) {
			n.Singleton("relay", func(ctx context.Context, r *drm.Resource) error { started <- n.ID(); return rest(ctx, r) })
		}
		wantStarts := func(when string, want ...string) {
			t.Helper()
			time.Sleep(20 * time.Second)
			var got []string
			for len(started) > 0 {
				got = append(got, <-started)
			}
			if fmt.Sprint(got) != fmt.Sprint(want) {
				t.Fatalf("%s: it started on %v, want %v", when, got, want)
			}
		}
		other := c.Start("other", func(n *drm.Node) { n.Singleton("sweeper", rest) })
		a := c.Start("a", declare)
		wantStarts("at first", "a")
		b := c.Start("b", declare)
		wantStarts("after a join")
		a.Kill()
		wantStarts("after a crash", "b")
		c.Remove("singleton", "relay")
		wantStarts("after a removal", "b")
		b.Drain()
		wantStarts("without a declaration")
		if s := getStatus(t, other, "singleton", "relay"); s.Phase != "pending" {
			t.Errorf("without a declaration: %+v", s)
		}
		c.Put("singleton", "relay", `{"paused": true}`)
		c.Start("a", declare).Drain()
		wantStarts("while paused")
		c.Put("singleton", "relay", `{}`)
		wantStarts("without its label")
		c.Start("a", declare)
		wantStarts("without its label, after a join", "a")
	})
}

func TestRetryAfterSurvivesMoves(t *testing.T) {
	for name, move := range map[string]func(*drmtest.Node){"stay": func(*drmtest.Node) {}, "drain": (*drmtest.Node).Drain, "kill": (*drmtest.Node).Kill} {
		t.Run(name, func(t *testing.T) {
			drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
				const delay = 80 * time.Second // above the longest backoff
				attempts := make(chan time.Time, 100)
				handle := func(n *drm.Node) {
					n.HandleFunc("feed", func(context.Context, *drm.Resource) error {
						attempts <- time.Now()
						return fmt.Errorf("poll: %w", drm.RetryAfter(delay, nil))
					})
				}
				c.Start("first", handle)
				c.Put("feed", "x", `{}`)
				previous := <-attempts
				for i := range 4 {
					if name != "stay" || i == 0 {
						c.Start(fmt.Sprint("n", i), handle)
					}
					time.Sleep(50 * time.Millisecond)
					move(c.Holder("feed", "x"))
					next := <-attempts
					if waited := next.Sub(previous); waited < delay || waited > delay+2*time.Second {
						t.Fatalf("attempt %d came after %v", i+2, waited)
					}
					previous = next
				}
				if holder := c.Holder("feed", "x").ID(); name == "stay" && holder != "first" {
					t.Errorf("it was moved to %s", holder)
				}
			})
		})
	}
}

func TestRetryEndsTheWait(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		results := make(chan error)
		c.Start("a", func(n *drm.Node) {
			n.HandleFunc("feed", func(context.Context, *drm.Resource) error { return <-results })
		})
		client := c.Start("client", nil)
		if err := client.Retry(t.Context(), "feed", "x"); !errors.Is(err, drm.ErrNotFound) {
			t.Errorf("Retry of a missing resource: %v", err)
		}
		c.Put("feed", "x", `{}`)
		c.Await("feed", "x")
		refused := errors.New("refused")
		for _, result := range []error{drm.Permanent(refused), drm.RetryAfter(1<<63-1, refused), nil, nil} {
			select {
			case results <- result:
			case <-time.After(time.Second):
				t.Fatal("it was not retried")
			}
			time.Sleep(2 * time.Minute)
			if s := getStatus(t, client, "feed", "x"); result != nil && (s.Reason != "refused" || s.State == "running") {
				t.Errorf("while it waits: %+v", s)
			}
			mustSucceed(t, client.Retry(t.Context(), "feed", "x"))
		}
		results <- nil
	})
}

func TestSavedBytesRoundTrip(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		held := make(chan *drm.Resource, 1)
		c.Start("a", func(n *drm.Node) {
			n.Singleton("x", func(ctx context.Context, r *drm.Resource) error { held <- r; return rest(ctx, r) })
		})
		r, ctx := <-held, t.Context()
		for _, text := range []string{"", "\x00\xff", "cursor", `"YWJj"`, "null", "[1,2]", " 42\n", `{"a": 1}`, "\t \t ", strings.Repeat("\xfe", 1<<20)} {
			for _, value := range []any{[]byte(text), new([]byte(text))} {
				got := []byte("old")
				mustSucceed(t, errors.Join(r.Save(ctx, "v", value), r.Load(ctx, "v", &got)))
				if !bytes.Equal(got, []byte(text)) {
					t.Errorf("saved %.20q as %T, loaded %.20q", text, value, got)
				}
			}
		}
		// Earlier versions took a []byte as JSON, and stored it as they did other values.
		var word string
		var object []byte
		mustSucceed(t, errors.Join(r.Save(ctx, "v", []byte(`"YWJj"`)), r.Load(ctx, "v", &word)))
		mustSucceed(t, errors.Join(r.Save(ctx, "v", map[string]int{"a": 1}), r.Load(ctx, "v", &object)))
		if word != "YWJj" || string(object) != `{"a":1}` {
			t.Errorf("loaded %q and %q", word, object)
		}
	})
}

// leavingRunner receives, at the end of each run, whether the node is leaving.
type leavingRunner chan bool

func (leavingRunner) Check(json.RawMessage) error { return nil }

func (r leavingRunner) Run(ctx context.Context, c cluster.Claim) error {
	<-ctx.Done()
	r <- c.Hooks.IsLeaving()
	return nil
}

// Background refreshes of tokens rely on this signal.
func TestRunsLearnOfADrain(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		draining := make(leavingRunner, 2)
		a := c.Start("a", func(n *drm.Node) { (*node.Node)(n).Handle("job", draining) })
		for _, id := range []string{"removed", "drained"} {
			c.Put("job", id, `{}`)
			c.Await("job", id)
		}
		c.Remove("job", "removed")
		atRemoval := <-draining
		a.Drain()
		if atDrain := <-draining; atRemoval || !atDrain {
			t.Errorf("IsLeaving is %v at a removal and %v at a drain, want false and true", atRemoval, atDrain)
		}
	})
}
