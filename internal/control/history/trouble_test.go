package history_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control/history"
)

// An entry shows an error as its resource has it. Only errors that differ in their IDs share an entry with an ellipsis.
func TestErrorsKeepTheirWords(t *testing.T) {
	for name, test := range map[string]struct {
		errors [][2]string // an ID and its error
		want   []string
	}{
		"an ID inside a word": {
			[][2]string{{"auth", "401 Unauthorized"}, {"shop", "401 Unauthorized"}},
			[]string{"trouble 401 Unauthorized: auth, shop"},
		},
		"an ID that is a word of the error": {
			[][2]string{{"refused", "connection refused"}},
			[]string{"trouble connection refused: refused"},
		},
		"IDs in a URL": {
			[][2]string{{"4", "GET /users/4/orders: 404"}, {"jo", "GET /users/jo/orders: 404"}, {"ann", "GET /users/ann/orders: 500"}},
			[]string{"trouble GET /users/…/orders: 404: 4, jo", "trouble GET /users/ann/orders: 500: ann"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				a := r.start("a")
				began := time.Now()
				for _, e := range test.errors {
					r.memory.Put("status/x/"+e[0], fmt.Sprintf(`{"state":"failed","last_error":%q}`, e[1]))
				}
				r.settle()
				r.expect(a, began, test.want...)
			})
		})
	}
}

// A resource that wasn't running anyway adds nothing to the downtime of a move, at once or when it runs again.
func TestDowntimeOmitsWhatWasBrokenBefore(t *testing.T) {
	for _, spec := range []string{`{"back off":1}`, `{"fail":1}`, `{"finish":1}`} {
		t.Run(spec, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, "healthy")
				r.put("broken", spec)
				r.start("a")
				r.writeKey("cordons/b", "x")
				r.writeKey("cordons/c", "x")
				r.start("b")
				c := r.start("c")
				began := time.Now()
				r.pause = 5 * time.Second
				r.writeKey("cordons/a", `{"drain":true}`)
				r.writeKey("cordons/b", "", `{"drain":true}`)
				r.writeKey("cordons/c", "")
				r.pause = 2 * time.Minute
				r.settle()
				r.writeKey("resources/x/broken", `{}`)
				drains := 0
				for _, e := range c.Query(history.Query{Since: began, Moves: 10}).Entries {
					if e.What != history.Drained {
						continue
					}
					if drains++; e.Count != 2 || e.Gap.Most < connects.Milliseconds() || e.Gap.Most > 1000 {
						t.Errorf("the drain of %s has %d moves and the gaps %+v; want 2, and the %v of the healthy one", e.Node, e.Count, *e.Gap, connects)
					}
				}
				if drains != 2 {
					t.Errorf("the history has %d drains, want 2", drains)
				}
			})
		})
	}
}

// A retry is no recovery, however long its attempt takes to fail. Nor is a failover that follows it.
func TestRetryIsNoRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.put("r1", `{"back off":1}`)
		r.start("a")
		b := r.start("b")
		began := time.Now()
		r.pause = 1500 * time.Millisecond
		for range 4 { // each write of a status doubles the time until the next
			if _, err := cluster.Retry(t.Context(), r.memory.Client("operator").Commit, cluster.Key{Kind: "x", ID: "r1"}); err != nil {
				t.Fatal(err)
			}
			r.settle()
		}
		r.pause = 2 * time.Minute
		r.kill("a", fromItsSupervisor)
		r.expect(b, began, "put retried: r1 a, r1 a, r1 a, r1 a", "died a it was killed: r1 a>b")
	})
}
