package lease

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/etcdtest"
	"github.com/drm-cluster/drm/test/long"
)

// guarded starts an etcd with authentication on, where user drm may use /drm/ only.
func guarded(t *testing.T, flags ...string) *etcdtest.Server {
	t.Helper()
	e := etcdtest.Start(t, append(flags, "--bcrypt-cost=4")...)
	c, ctx := etcdtest.Client(t, e.Endpoints()), timeout(t)
	steps := []func() error{
		func() error { _, err := c.UserAdd(ctx, "root", "secret"); return err },
		func() error { _, err := c.UserGrantRole(ctx, "root", "root"); return err },
		func() error { _, err := c.RoleAdd(ctx, "drm"); return err },
		func() error {
			_, err := c.RoleGrantPermission(ctx, "drm", "/drm/", "/drm0", clientv3.PermissionType(clientv3.PermReadWrite))
			return err
		},
		func() error { _, err := c.UserAdd(ctx, "drm", "pass"); return err },
		func() error { _, err := c.UserGrantRole(ctx, "drm", "drm"); return err },
		func() error { _, err := c.AuthEnable(ctx); return err },
	}
	for i, step := range steps {
		if err := step(); err != nil {
			t.Fatalf("set up users, step %d: %v", i, err)
		}
	}
	return e
}

func as(user, password string) func(*Config) {
	return func(c *Config) { c.User, c.Password = user, password }
}

// A user with the prefix and no more can do all that drm does.
func TestAUserOfThePrefixAloneWillDo(t *testing.T) {
	s := open(t, guarded(t).Endpoints(), as("drm", "pass"))
	if warnings, err := s.Check(timeout(t)); err != nil || len(warnings) != 0 {
		t.Fatalf("check: %v, %v", warnings, err)
	}
	f := follow(t, s)
	f.complete()
	grant(t, s, 1<<16, time.Minute)
	op := put("claims/a/1")
	op.Lease = 1 << 16
	f.reaches(commit(t, s, op).Rev)
	if acks, err := renew(t, s, within, 1<<16); err != nil || acks[1<<16].TTL != time.Minute {
		t.Errorf("renew: %v, %v", acks, err)
	}
	if err := s.Revoke(timeout(t), 1<<16); err != nil {
		t.Error(err)
	}
}

func TestTroubleWithUsersSaysWhatToDo(t *testing.T) {
	t.Parallel()
	e := guarded(t)
	for name, c := range map[string]struct {
		configure func(*Config)
		words     []string
	}{
		"wrong password": {as("drm", "wrong"), []string{"authentication failed", `password of user "drm"`}},
		"no user":        {as("", ""), []string{"ETCDCTL_USER=name:password"}},
		"other prefix":   {func(c *Config) { as("drm", "pass")(c); c.Prefix = "/other/" }, []string{"permission denied", "grant-permission ROLE readwrite --prefix /other/"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := open(t, e.Endpoints(), c.configure)
			_, err := s.Check(timeout(t))
			says(t, err, c.words...)
			if _, err := s.Commit(timeout(t), []cluster.Op{put("claims/a/1")}); !errors.Is(err, cluster.ErrRefused) {
				t.Errorf("commit: %v; want it refused", err)
			}
			out := make(chan cluster.Batch)
			if err := s.Follow(timeout(t), out); !errors.Is(err, cluster.ErrRefused) {
				t.Errorf("Follow: %v; want it to end, refused", err)
			}
		})
	}
}

// Tokens of etcd's simple kind live in the member's memory: a restart ends them all, as does their TTL, here 1 s.
func TestAnExpiredTokenIsReplaced(t *testing.T) {
	long.Only(t)
	t.Parallel()
	e := guarded(t, "--auth-token-ttl=1")
	var logins atomic.Int32
	s := open(t, e.Endpoints(), as("drm", "pass"), func(c *Config) {
		c.FreshEvery = time.Hour // Its reads would keep the token alive.
		c.Observe = func(op string, _ time.Duration, err error) {
			if op == "auth" && err == nil {
				logins.Add(1)
			}
		}
	})
	f := follow(t, s)
	f.complete()
	grant(t, s, 1<<16, 60*time.Second)
	for i := range 2 {
		if i == 0 {
			wait(t, "the token to expire", 2500*time.Millisecond)
		} else {
			e.Stop()
			e.Start(t)
		}
		before := logins.Load()
		if acks, err := renew(t, s, within, 1<<16); err != nil || acks[1<<16].TTL != 60*time.Second {
			t.Errorf("renew: %v, %v", acks, err)
		}
		f.reaches(commit(t, s, put(fmt.Sprintf("claims/a/%d", i))).Rev)
		if n := logins.Load() - before; n == 0 || n > 10 {
			t.Errorf("%d logins; want one, or a few", n)
		}
	}
}

func TestAFullStoreRefusesAndCheckNamesIt(t *testing.T) {
	e := etcdtest.Start(t, fmt.Sprint("--quota-backend-bytes=", 1<<20))
	s := open(t, e.Endpoints())
	grant(t, s, 1<<16, 60*time.Second)
	ctx, cancel := context.WithTimeout(t.Context(), within)
	defer cancel()
	var err error
	for i := 0; err == nil; i++ {
		_, err = s.Commit(ctx, []cluster.Op{{Path: fmt.Sprintf("resources/a/%d", i), Value: make([]byte, 100<<10)}})
	}
	if !errors.Is(err, cluster.ErrRefused) {
		t.Errorf("commit: %v; want it refused", err)
	}
	says(t, err, "database space exceeded", "etcdctl alarm disarm")
	if acks, err := renew(t, s, within, 1<<16); err != nil || acks[1<<16].TTL == 0 {
		t.Errorf("renew: %v, %v; a full etcd still renews", acks, err)
	}
	eventually(t, "the alarm", func() bool { _, err = s.Check(ctx); return err != nil })
	says(t, err, "NOSPACE", "etcdctl alarm disarm")
	if !errors.Is(err, ErrAlarm) || errors.Is(err, cluster.ErrRefused) || errors.Is(err, ErrUnfit) {
		t.Errorf("check: %v; want an alarm", err)
	}
}

// A put on a lease costs a user of the prefix a look at each key on it, so nodes are told to put few on one.
func TestFewClaimsOnALeaseWhereAuthenticationIsOn(t *testing.T) {
	guarded, free := guarded(t).Endpoints(), etcdtest.Start(t).Endpoints()
	for name, c := range map[string]struct {
		endpoints []string
		as        func(*Config)
		want      int
	}{
		"on": {guarded, as("drm", "pass"), cluster.MaxCommit}, "off": {free, as("drm", "pass"), 0}, "no user": {free, as("", ""), 0},
	} {
		if got := open(t, c.endpoints, c.as).ClaimsPerLease(timeout(t)); got != c.want {
			t.Errorf("authentication %s: %d claims for each lease, want %d", name, got, c.want)
		}
	}
}

func TestPermissionProbesChangeNothing(t *testing.T) {
	t.Parallel()
	s := open(t, guarded(t).Endpoints(), as("drm", "pass"))
	commit(t, s, put("claims/a/1"))
	if _, err := s.Check(timeout(t)); err != nil {
		t.Fatal(err)
	}
	if found, err := s.Read(timeout(t), "claims/a/1"); err != nil || found[0].Deleted {
		t.Errorf("the key is gone: %v", err)
	}
}
