package lease

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/etcdtest"
)

// A password is changed in etcd and in the settings, in either order, and no renewal is missed for it.
func TestAPasswordIsChangedInEitherOrder(t *testing.T) {
	t.Parallel()
	for order, settingsFirst := range map[string]bool{"settings first": true, "etcd first": false} {
		t.Run(order, func(t *testing.T) {
			e := guarded(t)
			s := open(t, e.Endpoints(), as("drm", "pass"))
			grant(t, s, 1<<16, time.Minute)
			f := follow(t, s)
			f.complete()
			steps := []func() error{
				func() error {
					root := etcdtest.Client(t, e.Endpoints(), func(c *clientv3.Config) { c.Username, c.Password = "root", "secret" })
					_, err := root.UserChangePassword(timeout(t), "drm", "new")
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
					continue // until the settings say it, nobody can know it
				}
				if acks, err := renew(t, s, within, 1<<16); err != nil || acks[1<<16].TTL != time.Minute {
					t.Errorf("renew after step %d: %v, %v", i, acks, err)
				}
				f.reaches(commit(t, s, put("claims/a/1")).Rev)
			}
			if err := s.Trouble(); err != nil {
				t.Errorf("trouble is left: %v", err)
			}
		})
	}
}

func TestARefusedLoginIsTold(t *testing.T) {
	t.Parallel()
	s := open(t, guarded(t).Endpoints(), as("drm", "wrong"))
	_, err := s.Revision(timeout(t))
	says(t, err, "authentication failed")
	says(t, s.Trouble(), "etcd refuses the login", `password of user "drm"`)
	if err := s.Reload(Config{Endpoints: []string{s.all()[0].endpoint}, User: "drm", Password: "pass"}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Revision(timeout(t)); err != nil {
		t.Errorf("with the right password: %v", err)
	}
	if err := s.Trouble(); err != nil {
		t.Errorf("trouble is left: %v", err)
	}
}

// An etcd that is behind with its hashes gets no more of them from who gave up waiting: the login that was begun is for
// whoever asks next.
func TestALoginOutlivesWhoAskedForIt(t *testing.T) {
	t.Parallel()
	var logins atomic.Int32
	asked, hashed := make(chan struct{}), make(chan struct{})
	endpoints := interceptCalls(t, guarded(t), "/etcdserverpb.Auth/Authenticate", func() error {
		if logins.Add(1) == 1 {
			close(asked)
		}
		<-hashed
		return nil
	})
	s := open(t, endpoints, as("drm", "pass"))
	ctx, giveUp := context.WithCancel(t.Context())
	go func() { <-asked; giveUp() }()
	if _, err := s.Revision(ctx); err == nil {
		t.Error("answered without a login")
	}
	close(hashed)
	if _, err := s.Revision(timeout(t)); err != nil {
		t.Error(err)
	}
	if n := logins.Load(); n != 1 {
		t.Errorf("%d logins for one token", n)
	}
}

// The log says once that the login is refused, not at each thing that fails for it.
func TestARefusedLoginIsToldOnce(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	s := open(t, guarded(t).Endpoints(), as("drm", "wrong"), func(c *Config) { c.Log = slog.New(slog.NewTextHandler(&log, nil)) })
	if err := s.Follow(timeout(t), make(chan cluster.Batch)); !errors.Is(err, cluster.ErrRefused) {
		t.Errorf("following ends with %v", err)
	}
	s.Close()
	if lines := log.String(); strings.Count(lines, "level=ERROR") != 1 || strings.Contains(lines, "starts over") {
		t.Errorf("the log says:\n%s", lines)
	}
}

// etcd ends a watch with a reason that is written as gRPC writes errors: a token that it refuses is to be replaced.
func TestAWatchRefusedForItsTokenIsKnown(t *testing.T) {
	for _, err := range []error{rpctypes.ErrGRPCInvalidAuthToken, rpctypes.ErrGRPCAuthOldRevision, rpctypes.ErrGRPCUserEmpty} {
		if !tokenRefused(cancelled(err.Error())) {
			t.Errorf("%v is not taken for a refused token", err)
		}
	}
	if !errors.Is(cancelled("etcdserver: mvcc: required revision has been compacted"), rpctypes.ErrCompacted) {
		t.Error("a reason without a code is not read")
	}
}

// "Too many requests" has the code of a request that is too large, and means the opposite: the same request is taken
// later, or by another member.
func TestABusyMemberRefusesNothing(t *testing.T) {
	for _, err := range []error{rpctypes.ErrTooManyRequests, rpctypes.ErrNoLeader, rpctypes.Error(rpctypes.ErrGRPCNotSupportedForLearner)} {
		if !untaken(err) || refused(err) {
			t.Errorf("%v is not read as a reason to ask elsewhere", err)
		}
	}
	if err := rpctypes.ErrRequestTooLarge; untaken(err) || !refused(err) {
		t.Errorf("%v is not read as a refusal", err)
	}
}
