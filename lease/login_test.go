package lease

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// A password is changed in etcd and in the settings, in either order, without a missed renewal.
func TestAPasswordIsChangedInEitherOrder(t *testing.T) {
	t.Parallel()
	for order, settingsFirst := range map[string]bool{"settings first": true, "etcd first": false} {
		t.Run(order, func(t *testing.T) {
			e := startAuthEtcd(t)
			s := open(t, e.Endpoints(), withUser("drm", "pass"))
			grant(t, s, 1<<16, time.Minute)
			f := follow(t, s)
			f.readListing()
			f.readToRevision(commit(t, s, put("claims/a/0")).Rev) // the watch begins after the listing, and needs a valid token
			steps := []func() error{
				func() error {
					root := etcdtest.Client(t, e.Endpoints(), func(c *clientv3.Config) { c.Username, c.Password = "root", "secret" })
					_, err := root.UserChangePassword(testContext(t), "drm", "new")
					return err
				},
				func() error { return s.Reload(Config{Endpoints: e.Endpoints(), User: "drm", Password: "new"}) },
			}
			if settingsFirst {
				steps[0], steps[1] = steps[1], steps[0]
			}
			for i, step := range steps {
				if err := step(); err != nil {
					t.Fatal(err)
				}
				if i == 0 && !settingsFirst {
					continue // the store can't know the new password yet
				}
				if acks, err := renew(t, s, waitLimit, 1<<16); err != nil || acks[1<<16].TTL != time.Minute {
					t.Errorf("renew after step %d: %v, %v", i, acks, err)
				}
				f.readToRevision(commit(t, s, put("claims/a/1")).Rev)
			}
			if err := s.Trouble(); err != nil {
				t.Errorf("trouble is left: %v", err)
			}
		})
	}
}

func TestRefusedLoginIsReported(t *testing.T) {
	t.Parallel()
	s := open(t, startAuthEtcd(t).Endpoints(), withUser("drm", "wrong"))
	_, err := s.Revision(testContext(t))
	wantErrorContains(t, err, "authentication failed")
	wantErrorContains(t, s.Trouble(), "etcd refuses the login", `password of user "drm"`)
	if err := s.Reload(Config{Endpoints: []string{s.currentMembers()[0].endpoint}, User: "drm", Password: "pass"}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Revision(testContext(t)); err != nil {
		t.Errorf("with the right password: %v", err)
	}
	if err := s.Trouble(); err != nil {
		t.Errorf("trouble is left: %v", err)
	}
}

// A caller that times out doesn't add to etcd's backlog of password hashes: its login continues for the next caller.
func TestLoginOutlivesItsCaller(t *testing.T) {
	t.Parallel()
	var logins atomic.Int32
	asked, hashed := make(chan struct{}), make(chan struct{})
	endpoints := interceptCalls(t, startAuthEtcd(t), "/etcdserverpb.Auth/Authenticate", func() error {
		if logins.Add(1) == 1 {
			close(asked)
		}
		<-hashed
		return nil
	})
	s := open(t, endpoints, withUser("drm", "pass"))
	ctx, giveUp := context.WithCancel(t.Context())
	go func() { <-asked; giveUp() }()
	if _, err := s.Revision(ctx); err == nil {
		t.Error("answered without a login")
	}
	close(hashed)
	if _, err := s.Revision(testContext(t)); err != nil {
		t.Error(err)
	}
	if n := logins.Load(); n != 1 {
		t.Errorf("%d logins for one token", n)
	}
}

// A refused login is logged once, not for each request that fails because of it.
func TestRefusedLoginIsLoggedOnce(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	s := open(t, startAuthEtcd(t).Endpoints(), withUser("drm", "wrong"), func(c *Config) { c.Log = slog.New(slog.NewTextHandler(&log, nil)) })
	if err := s.Follow(testContext(t), make(chan cluster.Batch)); !errors.Is(err, cluster.ErrRefused) {
		t.Errorf("following ends with %v", err)
	}
	s.Close()
	if lines := log.String(); strings.Count(lines, "level=ERROR") != 1 || strings.Contains(lines, "restarting the etcd watch") {
		t.Errorf("the log says:\n%s", lines)
	}
}

// etcd formats a watch's cancel reason as a gRPC error. A rejected token must be recognized in it, and replaced.
func TestRejectedWatchTokenIsRecognized(t *testing.T) {
	for _, err := range []error{rpctypes.ErrGRPCInvalidAuthToken, rpctypes.ErrGRPCAuthOldRevision, rpctypes.ErrGRPCUserEmpty} {
		if !isTokenRejected(parseCancelReason(err.Error())) {
			t.Errorf("%v is not taken for a refused token", err)
		}
	}
	if !errors.Is(parseCancelReason("etcdserver: mvcc: required revision has been compacted"), rpctypes.ErrCompacted) {
		t.Error("a reason without a code is not read")
	}
}

// "Too many requests" has the same code as an oversized request, but is transient: another member or a later attempt
// accepts the request.
func TestABusyMemberRefusesNothing(t *testing.T) {
	for _, err := range []error{rpctypes.ErrTooManyRequests, rpctypes.ErrNoLeader, rpctypes.Error(rpctypes.ErrGRPCNotSupportedForLearner)} {
		if !isTransientRejection(err) || isRefusal(err) {
			t.Errorf("%v is not read as a reason to ask elsewhere", err)
		}
	}
	if err := rpctypes.ErrRequestTooLarge; isTransientRejection(err) || !isRefusal(err) {
		t.Errorf("%v is not read as a refusal", err)
	}
}

// startAuthEtcd starts an etcd with authentication enabled, where the user drm may use only /drm/.
func startAuthEtcd(t *testing.T, flags ...string) *etcdtest.Server {
	t.Helper()
	e := etcdtest.Start(t, append(flags, "--bcrypt-cost=4")...)
	enableAuth(t, e.Endpoints())
	return e
}

func enableAuth(t *testing.T, endpoints []string) {
	t.Helper()
	c, ctx := etcdtest.Client(t, endpoints), testContext(t)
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
}

func withUser(user, password string) func(*Config) {
	return func(c *Config) { c.User, c.Password = user, password }
}

// A user with permission for only the prefix can do everything that drm does.
func TestPrefixPermissionIsSufficient(t *testing.T) {
	s := open(t, startAuthEtcd(t).Endpoints(), withUser("drm", "pass"))
	if warnings, err := s.Check(testContext(t)); err != nil || len(warnings) != 0 {
		t.Fatalf("check: %v, %v", warnings, err)
	}
	f := follow(t, s)
	f.readListing()
	grant(t, s, 1<<16, time.Minute)
	op := put("claims/a/1")
	op.Lease = 1 << 16
	f.readToRevision(commit(t, s, op).Rev)
	if acks, err := renew(t, s, waitLimit, 1<<16); err != nil || acks[1<<16].TTL != time.Minute {
		t.Errorf("renew: %v, %v", acks, err)
	}
	if err := s.Revoke(testContext(t), 1<<16); err != nil {
		t.Error(err)
	}
}

func TestAuthErrorsNameTheFix(t *testing.T) {
	t.Parallel()
	e := startAuthEtcd(t)
	for name, c := range map[string]struct {
		configure func(*Config)
		words     []string
	}{
		"wrong password": {withUser("drm", "wrong"), []string{"authentication failed", `password of user "drm"`}},
		"no user":        {withUser("", ""), []string{"ETCDCTL_USER=name:password"}},
		"other prefix":   {func(c *Config) { withUser("drm", "pass")(c); c.Prefix = "/other/" }, []string{"permission denied", "grant-permission ROLE readwrite --prefix /other/"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := open(t, e.Endpoints(), c.configure)
			_, err := s.Check(testContext(t))
			wantErrorContains(t, err, c.words...)
			if _, err := s.Commit(testContext(t), []cluster.Op{put("claims/a/1")}); !errors.Is(err, cluster.ErrRefused) {
				t.Errorf("commit: %v; want it refused", err)
			}
			out := make(chan cluster.Batch)
			if err := s.Follow(testContext(t), out); !errors.Is(err, cluster.ErrRefused) {
				t.Errorf("Follow: %v; want it to end, refused", err)
			}
		})
	}
}

// etcd keeps simple tokens in the member's memory. They end with a restart or with their TTL, here 1 s.
func TestAnExpiredTokenIsReplaced(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	e := startAuthEtcd(t, "--auth-token-ttl=1")
	var logins atomic.Int32
	s := open(t, e.Endpoints(), withUser("drm", "pass"), func(c *Config) {
		c.FreshEvery = time.Hour // The freshness probes would keep the token alive.
		c.Observe = func(op string, _ time.Duration, err error) {
			if op == "auth" && err == nil {
				logins.Add(1)
			}
		}
	})
	f := follow(t, s)
	f.readListing()
	grant(t, s, 1<<16, 60*time.Second)
	for i := range 2 {
		if i == 0 {
			sleepFor(t, "the token to expire", 2500*time.Millisecond)
		} else {
			e.Stop()
			e.Start(t)
		}
		before := logins.Load()
		if acks, err := renew(t, s, waitLimit, 1<<16); err != nil || acks[1<<16].TTL != 60*time.Second {
			t.Errorf("renew: %v, %v", acks, err)
		}
		f.readToRevision(commit(t, s, put(fmt.Sprintf("claims/a/%d", i))).Rev)
		if n := logins.Load() - before; n == 0 || n > 10 {
			t.Errorf("%d logins; want one, or a few", n)
		}
	}
}

func TestAFullStoreRefusesAndCheckNamesIt(t *testing.T) {
	e := etcdtest.Start(t, fmt.Sprint("--quota-backend-bytes=", 1<<20))
	s := open(t, e.Endpoints())
	grant(t, s, 1<<16, 60*time.Second)
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	var err error
	for i := 0; err == nil; i++ {
		_, err = s.Commit(ctx, []cluster.Op{{Path: fmt.Sprintf("resources/a/%d", i), Value: make([]byte, 100<<10)}})
	}
	if !errors.Is(err, cluster.ErrRefused) {
		t.Errorf("commit: %v; want it refused", err)
	}
	wantErrorContains(t, err, "database space exceeded", "etcdctl alarm disarm")
	if acks, err := renew(t, s, waitLimit, 1<<16); err != nil || acks[1<<16].TTL == 0 {
		t.Errorf("renew: %v, %v; a full etcd still renews", acks, err)
	}
	wait.Until(t, "the alarm", func() bool { _, err = s.Check(ctx); return err != nil })
	wantErrorContains(t, err, "NOSPACE", "etcdctl alarm disarm")
	if !errors.Is(err, ErrAlarm) || errors.Is(err, cluster.ErrRefused) || errors.Is(err, ErrUnfit) {
		t.Errorf("check: %v; want an alarm", err)
	}
}

// For a non-root user, a put on a lease checks the permission for each of its keys, so nodes should put few keys on
// one.
func TestFewClaimsOnALeaseWhereAuthenticationIsOn(t *testing.T) {
	withAuth, free := startAuthEtcd(t).Endpoints(), etcdtest.Start(t).Endpoints()
	for name, c := range map[string]struct {
		endpoints []string
		as        func(*Config)
		want      int
	}{
		"on": {withAuth, withUser("drm", "pass"), cluster.MaxCommit}, "off": {free, withUser("drm", "pass"), 0}, "no user": {free, withUser("", ""), 0},
	} {
		if got := open(t, c.endpoints, c.as).ClaimsPerLease(testContext(t)); got != c.want {
			t.Errorf("authentication %s: %d claims for each lease, want %d", name, got, c.want)
		}
	}
}

func TestPermissionProbesChangeNothing(t *testing.T) {
	t.Parallel()
	s := open(t, startAuthEtcd(t).Endpoints(), withUser("drm", "pass"))
	commit(t, s, put("claims/a/1"))
	if _, err := s.Check(testContext(t)); err != nil {
		t.Fatal(err)
	}
	if found, err := s.Read(testContext(t), "claims/a/1"); err != nil || found[0].Deleted {
		t.Errorf("the key is gone: %v", err)
	}
}

// The request that meets the refusal succeeds with the login that is read again.
func TestARefusedLoginIsReadAgain(t *testing.T) {
	t.Parallel()
	var password atomic.Pointer[string]
	password.Store(new("still wrong"))
	s := open(t, startAuthEtcd(t).Endpoints(), withUser("drm", "wrong"), func(c *Config) {
		c.RereadLogin = func() (string, string, error) { return "drm", *password.Load(), nil }
	})
	if _, err := s.Revision(testContext(t)); !errors.Is(err, rpctypes.ErrAuthFailed) || s.Trouble() == nil {
		t.Errorf("with a wrong password in the settings: %v, and the trouble %v; want both to be a refusal", err, s.Trouble())
	}
	password.Store(new("pass"))
	s.account.setIdentity(identity{"drm", "wrong"}) // ends the delay after the refusal
	if _, err := s.Revision(testContext(t)); err != nil || s.Trouble() != nil {
		t.Errorf("with the right password in the settings: %v, and the trouble %v; want neither", err, s.Trouble())
	}
}
