//go:build linux && e2e

package integration

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/recorder"
)

// revoke revokes a lease as "etcdctl lease revoke" does.
func (w *world) revoke(lease cluster.LeaseID) {
	w.t.Helper()
	_, err := w.Client.Revoke(w.ctx, clientv3.LeaseID(lease))
	w.must(err)
}

// Revoking a claim lease deletes the claims of a live holder. The holder must stop immediately, and no node may bid
// until it is certain to have stopped.
func TestClaimLeaseRevoked(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newPopulatedWorld(t, 3, 100)
	lost := w.heldBy("n1")
	claims, err := w.Claims(w.ctx)
	w.must(err)
	lease := claims[websocketKey(lost[0].Resource)].Lease
	on := lost[:0]
	for _, c := range lost {
		if claims[websocketKey(c.Resource)].Lease == lease {
			on = append(on, c)
		}
	}
	at := time.Now()
	w.revoke(lease)
	w.awaitReconnect(on, 100, at)
	t.Logf("%d claims were on the lease", len(on))
}

// Revoking a node's own lease ends its term. Its claims remain until it has stopped its resources and revoked their
// leases.
func TestNodeLeaseRevoked(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newPopulatedWorld(t, 3, 100)
	victim := w.node(0)
	lost := w.heldBy(victim.ID)
	response, err := w.Client.Get(w.ctx, w.Prefix+cluster.NodePath(victim.ID))
	w.must(err)
	at := time.Now()
	w.revoke(cluster.LeaseID(response.Kvs[0].Lease))
	w.awaitReconnect(lost, 100, at)
	w.awaitBalance(3, 100) // the same process has rejoined
	if !victim.Worker.Running() {
		t.Errorf("node %s has ended", victim.ID)
	}
}

func TestClaimDeleted(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newPopulatedWorld(t, 3, 30)
	at := time.Now()
	victim := w.rec.Record().Conns[0]
	w.must(w.Delete(w.ctx, cluster.ClaimPath(websocketKey(victim.Resource))))
	w.eventually("the reason is shown", func() (bool, string) {
		info := w.clusterInfo(w.node(1))
		return info.Pending[cluster.UnheldDeleted].Count == 1, fmt.Sprintf("%+v", info.Pending)
	})
	w.awaitReconnect(w.rec.Record().Of(victim.Resource)[:1], 30, at)
	if reopened := len(w.rec.Record().Conns) - 30; reopened != 1 {
		t.Errorf("%d connections were reopened, want 1", reopened)
	}
	if gap := w.rec.Record().Gaps(at)[0].Length; gap < ttl/2 {
		t.Errorf("it was bid for after %v, when its holder might not have stopped yet", gap)
	}
}

// A cordoned node keeps its resources and gets no new ones.
func TestCordon(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newPopulatedWorld(t, 3, 30)
	w.awaitBalance(3, 30)
	w.must(w.Put(w.ctx, cluster.CordonPath("n1"), "disk to be replaced"))
	w.eventually("every node knows", func() (bool, string) {
		for _, n := range w.Nodes() {
			if w.nodeState(n.ID, "n1") != "cordoned" {
				return false, n.ID
			}
		}
		return true, ""
	})
	at := time.Now()
	w.putResources(30, 90)
	w.awaitAllHeld(90)
	held, err := w.CountClaims(w.ctx)
	w.must(err)
	if held["n1"] != 10 || held["n2"]+held["n3"] != 80 {
		t.Errorf("held: %v; want 10 on n1 as before and 80 on the others", held)
	}
	w.must(w.Delete(w.ctx, cluster.CordonPath("n1")))
	w.awaitBalance(3, 90)
	w.logGaps(at)
}

// nodeState returns the state of the node about, as reported by the node asked.
func (w *world) nodeState(asked, about string) string {
	w.t.Helper()
	for _, n := range w.Nodes() {
		if n.ID != asked {
			continue
		}
		info := w.clusterInfo(n)
		for _, seen := range info.Nodes {
			if seen.ID == about {
				return seen.State
			}
		}
	}
	return ""
}

// A lost machine receives hand-offs until the loss is detected. A drain must not count those resources as running.
func TestDrainOntoALostMachine(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 1, 3, noExpiry)
	w.must(w.Put(w.ctx, "cordons/n2", ""))
	w.start("n2").KillBoth()
	w.must(w.Delete(w.ctx, "cordons/n2"))
	ctx, cancel := context.WithTimeout(w.ctx, waitTimeout)
	defer cancel()
	drain := exec.CommandContext(ctx, locateDrm(), "drain", "n1", "--endpoints="+w.Client.Endpoints()[0])
	progress, err := drain.StderrPipe()
	w.must(err)
	w.must(drain.Start())
	waits := false
	for lines := bufio.NewScanner(progress); !waits && lines.Scan(); {
		waits = strings.Contains(lines.Text(), "no recent lease renewal from n2")
	}
	_ = drain.Process.Kill()
	if err := drain.Wait(); !waits {
		t.Errorf("the drain has not waited for a live holder: %v", err)
	}
}

func TestLocksAreListed(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 1, 1)
	var listed struct{ Items []control.Lock }
	for waiters, id := range []string{"first", "second", "third"} {
		node, err := drm.Open(w.ctx, drm.Options{ID: id, Endpoints: w.Client.Endpoints(), TTL: time.Hour})
		w.must(err)
		defer node.Close()
		go func() {
			_ = node.Lock(w.ctx, "migrate", func(ctx context.Context, _ int64) error { <-ctx.Done(); return nil })
		}()
		w.eventually("the API lists "+id, func() (bool, string) {
			w.must(w.node(0).Get(w.ctx, "/v1/locks", &listed))
			return len(listed.Items) == 1 && len(listed.Items[0].Waiters) == waiters, "it is missing"
		})
	}
	if lock := listed.Items[0]; lock.Name != "migrate" || lock.Holder.Node != "first" || lock.Waiters[1].Node != "third" {
		t.Errorf("the API lists %+v", lock)
	}
	for _, args := range []string{"get", "get locks", "get lock/migrate"} {
		out, code := w.runDrm(strings.Fields(args)...)
		if code != 0 || !regexp.MustCompile(`(?m)^LOCK +HOLDER +ASKED +WAITERS\nmigrate +first +.+ second, third$`).MatchString(out) {
			t.Errorf("drm %s: code %d\n%s", args, code, out)
		}
	}
}

// awaitStatus watches a resource's stored status until want returns true, and returns that status.
func (w *world) awaitStatus(id string, want func(cluster.Status) bool) (s cluster.Status) {
	w.t.Helper()
	path := "/drm/" + cluster.StatusPath(websocketKey(id))
	answer, err := w.Client.Get(w.ctx, path)
	w.must(err)
	changes := w.Client.Watch(w.ctx, path, clientv3.WithRev(answer.Header.Revision+1))
	read := func(value []byte) bool {
		s = cluster.Status{}
		return (len(value) == 0 || json.Unmarshal(value, &s) == nil) && want(s) // a deleted status is the zero value
	}
	if len(answer.Kvs) == 0 && read(nil) || len(answer.Kvs) > 0 && read(answer.Kvs[0].Value) {
		return s
	}
	for change := range changes {
		for _, event := range change.Events {
			if read(event.Kv.Value) {
				return s
			}
		}
	}
	w.t.Fatalf("%s never had the expected status; last %+v", id, s)
	return s
}

// A resource's backoff survives a crash and a hand-off: the attempt count and the next retry time stay the same. An
// operator's retry ends the backoff immediately.
func TestTroubleIsRemembered(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newPopulatedWorld(t, 2, 4)
	w.put("sick", `{"url": "ws://127.0.0.1:1/", "reconnect": {"initial": "1h", "max": "1h"}}`)
	first := w.awaitStatus("sick", func(s cluster.Status) bool { return s.Attempts == 1 && !s.NextTry.IsZero() })
	same := func(now cluster.Status) {
		t.Helper()
		if now.Attempts != 1 || now.NextTry.Sub(first.NextTry).Abs() > time.Minute || !now.Since.Equal(first.Since) {
			t.Errorf("the trouble is %+v after %s had it, before that %+v", now, now.Node, first)
		}
	}
	holder := w.node(0)
	other := w.node(1)
	if first.Node == other.ID {
		holder, other = other, holder
	}
	holder.KillBoth()
	moved := w.awaitStatus("sick", func(s cluster.Status) bool { return s.Node == other.ID })
	same(moved)

	third := w.start("n3")
	if code, err := other.Leave(w.ctx); err != nil || code != 0 {
		t.Fatalf("%s left with %d, %v", other.ID, code, err)
	}
	same(w.awaitStatus("sick", func(s cluster.Status) bool { return s.Node == third.ID }))
	w.awaitAllHeld(4)

	request, err := http.NewRequestWithContext(w.ctx, http.MethodPost,
		fmt.Sprintf("http://%s/v1/resources/websocket/sick/retry", third.Address), new(bytes.Buffer))
	w.must(err)
	answer, err := http.DefaultClient.Do(request)
	w.must(err)
	answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		t.Fatalf("retry is answered with %s", answer.Status)
	}
	again := w.awaitStatus("sick", func(s cluster.Status) bool { return !s.NextTry.Equal(moved.NextTry) && !s.NextTry.IsZero() })
	if again.Attempts != 1 || again.Since.Equal(first.Since) {
		t.Errorf("after the retry the failure is %+v; want it reset", again)
	}
	w.put("sick", w.spec("sick", ""))
	w.awaitRecord("it to connect", func(recorder.Record) bool { return len(w.rec.Record().Of("sick")) == 1 })
	w.awaitStatus("sick", func(s cluster.Status) bool { return s.Node == "" })
}

// A message that is sent through any node, or from the command line, goes out once on the resource's connection.
func TestSendThroughAnyNode(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 3, 0)
	w.pingInterval = time.Hour // pings would add to the byte count
	w.putResources(0, 1)
	w.awaitAllHeld(1)
	target := websocketKey(resourceID(0)).String()
	sent := int64(0)
	expect := func(message string) {
		t.Helper()
		sent += int64(len(message)) + 6 // frame header and mask
		w.eventually("a message received", func() (bool, string) {
			got := int64(0)
			for _, c := range w.rec.Record().Of(resourceID(0)) {
				got += c.Received
			}
			return got == sent, fmt.Sprintf("%d bytes came, want %d", got, sent)
		})
	}
	for _, n := range w.Nodes() {
		// The recorder sees the connection before its node knows that it is open.
		w.eventually("a message sent by "+n.ID, func() (bool, string) {
			status, output := w.post(n, "/v1/resources/"+target+"/send", "hello")
			return status == http.StatusOK, output
		})
		expect("hello")
	}
	w.expectDrm(0, target+": sent by n", "send", target, "from the command line")
	expect("from the command line")
	w.expectDrm(1, "no resource websocket/other", "send", "websocket/other", "x")
	w.expectDrm(2, "only resources of kind websocket can send", "send", "webhook/shop", "x")
}
