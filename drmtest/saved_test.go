package drmtest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/drmtest"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/lease"
)

// tokenKeeper's first run saves a token when it starts and another when it stops. Later runs only load.
type tokenKeeper struct {
	mu     sync.Mutex
	loaded []string
}

func (k *tokenKeeper) Hold(ctx context.Context, r *drm.Resource) error {
	var token string
	err := r.Load(ctx, "token", &token)
	k.mu.Lock()
	k.loaded = append(k.loaded, token)
	isFirst := len(k.loaded) == 1
	k.mu.Unlock()
	if !isFirst {
		return errors.Join(err, rest(ctx, r))
	}
	err = errors.Join(err, r.Save(ctx, "token", "first"))
	<-ctx.Done()
	time.Sleep(100 * time.Millisecond)
	return errors.Join(err, r.Save(ctx, "token", "last"))
}

// Each step is a spec for Sync, "prune", "remove", "delete" as with etcdctl, or a time to wait. The steps are a second
// apart, unless they are joined by a plus.
func TestPrunedValuesReturnOnlyWithTheSameSpec(t *testing.T) {
	const same, other = `{"a":1,"b":2}`, `{"a":1,"b":3}`
	for steps, want := range map[string]string{
		"prune " + same:                                "last",
		"prune+" + same:                                "last",
		`prune 9m55s {"b":2,"a":1}`:                    "last",
		"prune " + same + " 30m " + other:              "last",
		"prune " + same + " 9m prune 9m " + same:       "last",
		`prune {"a":1,"b":2,"paused":true} 1h ` + same: "last",
		"prune " + other:                               "",
		"prune+" + other:                               "",
		"prune " + other + " " + same:                  "",
		"prune 11m " + same:                            "",
		"prune remove " + same:                         "",
		"prune+remove " + same:                         "",
		"prune " + same + " remove " + same:            "",
		`{"paused":true} delete+` + same:               "",
	} {
		t.Run(steps, func(t *testing.T) {
			drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
				keeper := &tokenKeeper{}
				n := c.Start("a", func(n *drm.Node) { n.Handle("tenant", keeper) })
				for together := range strings.FieldsSeq(same + " " + steps) {
					for step := range strings.SplitSeq(together, "+") {
						takeStep(t, n, step)
					}
					time.Sleep(time.Second)
				}
				keeper.mu.Lock()
				defer keeper.mu.Unlock()
				if len(keeper.loaded) < 2 || keeper.loaded[len(keeper.loaded)-1] != want {
					t.Errorf("want to load %q in the last run, got %q", want, keeper.loaded)
				}
			})
		})
	}
}

func takeStep(t *testing.T, n *drmtest.Node, step string) {
	t.Helper()
	switch wait, err := time.ParseDuration(step); {
	case err == nil:
		time.Sleep(wait)
	case step == "prune":
		mustSucceed(t, n.Sync(t.Context(), "tenant", nil))
	case step == "remove":
		mustSucceed(t, n.Remove(t.Context(), "tenant", "x"))
	case step == "delete":
		commitOp(t, n, cluster.Op{Path: "resources/tenant/x", Delete: true})
	default:
		mustSucceed(t, n.Sync(t.Context(), "tenant", map[string]any{"x": step}))
	}
}

func commitOp(t *testing.T, n *drmtest.Node, op cluster.Op) {
	t.Helper()
	_, err := (*node.Node)(n.Node).Batcher().Store().Commit(t.Context(), []cluster.Op{op})
	mustSucceed(t, err)
}

// listTenantKeys returns the paths of all keys of the kind tenant.
func listTenantKeys(t *testing.T, n *drmtest.Node) (paths []string) {
	t.Helper()
	mustSucceed(t, (*node.Node)(n.Node).Batcher().Store().List(t.Context(), lease.Range{}, func(b cluster.Batch) error {
		for _, r := range b.Records {
			if strings.Contains(r.Path, "/tenant/") {
				paths = append(paths, r.Path)
			}
		}
		return nil
	}))
	return paths
}

func saveAndFail(ctx context.Context, r *drm.Resource) error {
	return errors.Join(r.Save(ctx, "token", "secret"), drm.Permanent(errors.New("revoked")))
}

// None of the tenants runs when it is removed, and the nodes that ran them are gone.
func TestRemovedTenantsLeaveNoKeys(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		handle := func(n *drm.Node) { n.HandleFunc("tenant", saveAndFail) }
		first, specs := c.Start("a", handle), map[string]any{"x": nil, "stays": nil}
		for i := range 300 {
			specs[fmt.Sprint(i)] = nil
		}
		mustSucceed(t, first.Sync(t.Context(), "tenant", specs))
		time.Sleep(time.Minute)
		first.Kill()
		time.Sleep(time.Minute)
		client := c.Start("client", nil)
		takeStep(t, client, "delete")
		mustSucceed(t, client.Sync(t.Context(), "tenant", map[string]any{"stays": nil}))
		c.Start("b", handle)
		c.Start("c", handle)

		time.Sleep(time.Minute)
		if keys := listTenantKeys(t, client); slices.Contains(keys, "state/tenant/x/saved/token") || !slices.Contains(keys, "state/tenant/0/saved/token") {
			t.Errorf("after a minute, want the pruned values but not the deleted one, got %.300s", fmt.Sprint(keys))
		}
		time.Sleep(11 * time.Minute)
		want := []string{"claims/tenant/stays", "resources/tenant/stays", "state/tenant/stays/saved/token", "status/tenant/stays"}
		if keys := listTenantKeys(t, client); !slices.Equal(keys, want) {
			t.Errorf("after the grace period, want %v, got %.300s", want, fmt.Sprint(keys))
		}
	})
}

func TestPausedTrimKeepsPrunedValues(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		n := c.Start("a", func(n *drm.Node) { n.HandleFunc("tenant", saveAndFail) })
		c.Put("trim", "topics", `{"paused":true}`)
		for _, step := range []string{"{}", "1s", "prune", "1h"} {
			takeStep(t, n, step)
		}
		if keys := listTenantKeys(t, n); !slices.Contains(keys, "state/tenant/x/saved/token") {
			t.Errorf("want the saved value while trim/topics is paused, got %v", keys)
		}
	})
}
