package tokens

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/lease"
)

func (a *account) fillEtcd() { a.etcd.SetAlarm(a, pb.AlarmRequest_ACTIVATE, pb.AlarmType_NOSPACE) }
func (a *account) freeEtcd() { a.etcd.SetAlarm(a, pb.AlarmRequest_DEACTIVATE, pb.AlarmType_NOSPACE) }

// wantNoRefresh expects that Obtain sends no refresh token, and names the reason.
func (a *account) wantNoRefresh(c *Cache, reason string) {
	a.Helper()
	_, err := c.Obtain(a.Context(), a.makeLogin("one"))
	if a.issued > 0 || !strings.Contains(fmt.Sprint(err), reason) || IsRejection(err) {
		a.Errorf("%d refresh tokens were spent, with the error %v; want none, and %q", a.issued, err, reason)
	}
}

// logFunc passes each line of a log to a function.
type logFunc func(line string)

func (f logFunc) Write(line []byte) (int, error) {
	f(string(line))
	return len(line), nil
}

// runBatcher replaces the account's Batcher by one that logs to onLog. stop returns when its Run has returned.
func (a *account) runBatcher(o state.Options, onLog logFunc) (stop func()) {
	o.Log = slog.New(slog.NewTextHandler(onLog, nil))
	batcher := state.New(a.store, o)
	ctx, cancel := context.WithCancel(a.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = batcher.Run(ctx) })
	a.Cleanup(running.Wait)
	a.batcher = batcher
	return func() { cancel(); running.Wait() }
}

func TestNoRefreshWhileEtcdIsFull(t *testing.T) {
	a := newAccount(t)
	c := a.startRun()
	a.fillEtcd()
	a.wantNoRefresh(c, "NOSPACE")
	a.freeEtcd()
	a.wantToken(c, "one", "access-1")
}

func TestNoRefreshWithoutTheClaim(t *testing.T) {
	a := newAccount(t)
	old := a.startRun()
	a.startRun()
	a.wantNoRefresh(old, state.ErrFenced.Error())
}

func TestNoRefreshWithoutWritePermission(t *testing.T) {
	a := newAccount(t)
	claim := cluster.Claim{Key: a.key, Epoch: statetest.Put(t, a.store, cluster.ClaimPath(a.key), "{}")}
	admin, ctx := etcdtest.Client(t, a.etcd.Endpoints()), t.Context()
	dropResponse := func(_ any, err error) error { return err }
	if err := errors.Join(
		dropResponse(admin.RoleAdd(ctx, "root")), dropResponse(admin.UserAdd(ctx, "root", "hush")), dropResponse(admin.UserGrantRole(ctx, "root", "root")),
		dropResponse(admin.RoleAdd(ctx, "node")), dropResponse(admin.UserAdd(ctx, "node", "hush")), dropResponse(admin.UserGrantRole(ctx, "node", "node")),
		dropResponse(admin.RoleGrantPermission(ctx, "node", "/", "0", clientv3.PermissionType(clientv3.PermRead))),
		dropResponse(admin.AuthEnable(ctx)),
	); err != nil {
		t.Fatal(err)
	}
	_, batcher := statetest.Open(t, lease.Config{Endpoints: a.etcd.Endpoints(), User: "node", Password: "hush"})
	a.wantNoRefresh(NewCache(ctx, batcher, cluster.Claim{Key: claim.Key, Epoch: claim.Epoch, Held: ctx}), "lacks write permission")
}

func TestCloseStoresAnUnsavedToken(t *testing.T) {
	a := newAccount(t)
	refused := 0
	onWrite := func(string, time.Duration) {
		if refused++; refused == 2 { // the first attempt of Close
			a.freeEtcd()
		}
	}
	a.runBatcher(state.Options{Wrote: onWrite}, func(string) {})
	c := a.startRun()
	a.onIssue = a.fillEtcd
	a.wantToken(c, "one", "")
	if c.Close(); c.record.unsaved || a.readRecord() == "" {
		t.Error("Close returned before the refresh token was stored")
	}
}

func TestCloseGivesUpBeforeTheStopCountsAsStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		batcher := state.New(nil, state.Options{}) // never runs, so no write succeeds
		c := NewCache(t.Context(), batcher, cluster.Claim{Held: t.Context()})
		c.record.runState, c.record.unsaved = batcher.Open(cluster.Claim{}), true
		began := time.Now()
		if c.Close(); time.Since(began) >= 5*time.Second {
			t.Errorf("Close took %s, want less than 5s", time.Since(began))
		}
	})
}

func TestStoppingNodeStoresAnUnsavedToken(t *testing.T) {
	a := newAccount(t)
	stop := a.runBatcher(state.Options{}, func(line string) {
		if strings.Contains(line, "waits for etcd") {
			a.freeEtcd()
		}
	})
	a.onIssue = a.fillEtcd
	a.wantToken(a.startRun(), "one", "")
	if stop(); a.readRecord() == "" {
		t.Error("the Batcher stopped before the refresh token was stored")
	}
}

func TestStoppingNodeReportsALostToken(t *testing.T) {
	a := newAccount(t)
	var last string
	stop := a.runBatcher(state.Options{}, func(line string) {
		if strings.Contains(line, "waits for etcd") {
			if !strings.Contains(line, "kind=websocket resource=a") { // the node may be killed during the wait
				t.Errorf("the line before the wait is %q; want it to name the resource", line)
			}
			_ = a.store.Close() // ends the wait early
		} else if strings.Contains(line, "refresh token") {
			last = line
		}
	})
	a.onIssue = a.fillEtcd
	a.wantToken(a.startRun(), "one", "")
	if stop(); !strings.Contains(last, "level=ERROR") || !strings.Contains(last, `link the account again" kind=websocket resource=a`) {
		t.Errorf("the last line about the token is %q; want an error that names the resource and the remedy", last)
	}
}
