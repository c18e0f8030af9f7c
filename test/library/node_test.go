package library_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// validatingHandler accepts only specs that contain "good".
type validatingHandler struct{ drm.HandlerFunc }

func (validatingHandler) Check(spec json.RawMessage) error {
	if !bytes.Contains(spec, []byte("good")) {
		return errors.New("it is no good")
	}
	return nil
}

// The log explains why a resource is not running: an unknown kind, an invalid spec, or a backoff inherited from an
// earlier process.
func TestLogExplainsPendingResources(t *testing.T) {
	t.Parallel()
	const prefix = "/silence/"
	etcd := etcdClient(t)
	put := func(path, value string) int64 {
		answer, err := etcd.Put(t.Context(), prefix+path, value)
		if err != nil {
			t.Fatal(err)
		}
		return answer.Header.Revision
	}
	put("resources/job/refused", `{"is": "bad"}`)
	put("resources/jbo/lost", `{}`)
	trouble, err := json.Marshal(cluster.Status{
		Node: "before", State: "failed", Error: "the database is away", Attempts: 9,
		Since: time.Now(), NextTry: time.Now().Add(time.Hour), SpecRev: put("resources/job/failed", `{"is": "good"}`),
	})
	if err != nil {
		t.Fatal(err)
	}
	put("status/job/failed", string(trouble))
	_, log := runNode(t, drm.Options{ID: "a", Prefix: prefix}, func(n *drm.Node) { n.Handle("job", validatingHandler{holdUntilDone}) })
	log.awaitLine(t, "no node can hold a resource", "kind=jbo", "resource=lost", "the nodes run job")
	log.awaitLine(t, "level=WARN", "resource=refused", "it is no good")
	log.awaitLine(t, "it failed before", "resource=failed", "attempts=9", "the database is away")
}

// Removing a resource deletes its saved values, so a new resource with the same name starts without them.
func TestRemoveDeletesSavedValues(t *testing.T) {
	t.Parallel()
	found := make(chan int)
	prefix := "/forget/" + rand.Text() + "/"
	node, _ := runNode(t, drm.Options{ID: "a", Prefix: prefix}, func(n *drm.Node) {
		n.HandleFunc("job", func(ctx context.Context, r *drm.Resource) error {
			saved := 0
			if err := r.Load(ctx, "n", &saved); err != nil {
				return err
			}
			if err := r.Save(ctx, "n", saved+1); err != nil {
				return err
			}
			found <- saved
			return holdUntilDone(ctx, r)
		})
	})
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(node.Put(t.Context(), "job", "x", map[string]int{"v": 1}))
	first := <-found
	must(node.Put(t.Context(), "job", "x", map[string]int{"v": 2}))
	changed := <-found
	all, err := node.List(t.Context(), "job")
	if err != nil || len(all) != 1 || all[0].Holder != "a" || time.Since(all[0].Since) > time.Hour {
		t.Errorf("listed %+v, %v", all, err)
	}
	must(node.Remove(t.Context(), "job", "x"))
	etcd := etcdClient(t)
	// Until the claim is released, a Put would update the old resource.
	for late := time.Now().Add(long.Timeout()); ; {
		claim, err := etcd.Get(t.Context(), prefix+"claims/job/x")
		must(err)
		if len(claim.Kvs) == 0 {
			break
		}
		if time.Now().After(late) {
			t.Fatal("it is still held")
		}
	}
	must(node.Put(t.Context(), "job", "x", map[string]int{"v": 3}))
	if again := <-found; first != 0 || changed != 1 || again != 0 {
		t.Errorf("found %d, then %d under a new spec, and %d after it was removed; want 0, 1 and 0", first, changed, again)
	}
}

// Misuse of the API returns an error immediately, which tells the programmer what to fix.
func TestMisuseReturnsAnError(t *testing.T) {
	t.Parallel()
	node, err := drm.Open(t.Context(), drm.Options{ID: "m", Prefix: "/mistakes/"})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	for want, err := range map[string]error{
		"call Handle first":           node.Run(t.Context()),
		"is not JSON":                 node.Put(t.Context(), "job", "x", []byte("{")),
		"is not allowed":              node.Put(t.Context(), "job", "a/b", nil),
		"weight is 0":                 node.Put(t.Context(), "job", "x", map[string]int{"weight": 0}),
		"fenced":                      new(drm.Resource).Err(), // not created by drm
		`'/' is not allowed`:          node.Lock(t.Context(), "a/b", nil),
		"ETCDCTL_ENDPOINTS":           tryOpen(t, drm.Options{Endpoints: []string{"127.0.0.1:1"}}),
		"needs an Options.TTL of 21s": tryOpen(t, drm.Options{TakeoverSlack: 10 * time.Second}),
		"must end in /":               tryOpen(t, drm.Options{Prefix: "/drm"}),
		"Token is not supported":      tryOpen(t, drm.Options{Etcd: clientv3.Config{Token: "x"}}),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v; want it to say %q", err, want)
		}
	}
}

// The methods of a closed node return ErrClosed.
func TestClosedNodeReturnsErrClosed(t *testing.T) {
	t.Parallel()
	node, err := drm.Open(t.Context(), drm.Options{ID: "c", Prefix: "/closed/"})
	if err != nil {
		t.Fatal(err)
	}
	node.HandleFunc("job", holdUntilDone)
	if err := errors.Join(node.Close(), node.Close()); err != nil {
		t.Error(err)
	}
	_, listed := node.List(t.Context(), "")
	for what, err := range map[string]error{
		"run": node.Run(t.Context()), "put": node.Put(t.Context(), "job", "x", nil), "list": listed,
		"lock": node.Lock(t.Context(), "x", func(context.Context, int64) error { return nil }),
	} {
		if !errors.Is(err, drm.ErrClosed) {
			t.Errorf("%s: %v, want ErrClosed", what, err)
		}
	}
}

// List reports why a resource is pending.
func TestListReportsPendingReasons(t *testing.T) {
	t.Parallel()
	node, _ := runNode(t, drm.Options{ID: "a", Prefix: "/why/"}, func(n *drm.Node) { n.HandleFunc("job", holdUntilDone) })
	if err := node.Put(t.Context(), "jbo", "x", nil); err != nil {
		t.Fatal(err)
	}
	for late := time.Now().Add(long.Timeout()); ; {
		all, err := node.List(t.Context(), "jbo")
		if err != nil || len(all) != 1 || time.Now().After(late) {
			t.Fatalf("listed %+v, %v", all, err)
		}
		if all[0].State == "pending" && strings.Contains(all[0].Reason, "the nodes run job") { // once the node has joined
			return
		}
	}
}
