package trim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/spectest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

// run runs the resource until end is called, which returns the run's error.
func (r *rig) run(key cluster.Key, spec string) (reported <-chan cluster.Condition, end func(error) error) {
	r.t.Helper()
	epoch := r.put(cluster.ClaimPath(key), "{}", cluster.ResourcePath(key), spec)
	ctx, cancel := context.WithCancelCause(r.ctx)
	conditions, ended := make(chan cluster.Condition, 1000), make(chan error, 1)
	go func() {
		ended <- r.runner.Run(ctx, cluster.Claim{
			Key: key, Spec: []byte(spec), Epoch: epoch, Held: r.ctx, Report: func(c cluster.Condition) { conditions <- c },
		})
	}()
	r.t.Cleanup(func() { cancel(nil) })
	return conditions, func(why error) error {
		cancel(why)
		select {
		case err := <-ended:
			return err
		case <-r.ctx.Done():
			return errors.New("it does not end")
		}
	}
}

func TestRunnerTrimsUntilCancelled(t *testing.T) {
	r := newRig(t)
	r.runner.clock = lease.Boottime
	r.publish("a", 1, 3)
	r.put("resources/webhook/w", `{"url":"https://a.example","topics":["b"],"start":"oldest"}`)
	r.publish("b", 1, 2)
	// earlier releases accepted this spec, so it still runs
	reported, end := r.run(Key, `{"retention":"1h","max_events":1,"every":"1s","prefers":{"zone":"${ZONE}"}}`)
	if c := <-reported; c.State != stateLosing || !strings.Contains(fmt.Sprint(c.Err), "1 that not every webhook has delivered") {
		t.Errorf("told %+v", c)
	}
	r.expectEvents("b/e000002")
	r.expectTrimmed(map[string]int{metrics.TrimPassed: 3, metrics.TrimMaxEvents: 1})
	<-reported // a round later
	if err := end(cluster.ErrMoving); !errors.Is(err, cluster.ErrMoving) {
		t.Errorf("ended with %v; want %v", err, cluster.ErrMoving)
	}
	h := r.hold(`{}`)
	if counted := time.Duration(h.ages.Counted); counted < time.Second || counted > time.Minute {
		t.Errorf("it counted %v", counted)
	}
}

// A request that a busy etcd lets time out is no failure of the resource.
func TestARoundThatTimesOutIsRepeated(t *testing.T) {
	r := newRig(t)
	var timedOut atomic.Bool
	timeOut := func(ctx context.Context, method string, request, reply any, c *grpc.ClientConn, call grpc.UnaryInvoker, options ...grpc.CallOption) error {
		if timedOut.Load() || !strings.Contains(fmt.Sprint(request), "topics/") {
			return call(ctx, method, request, reply, c, options...)
		}
		<-ctx.Done()
		timedOut.Store(true)
		return status.FromContextError(ctx.Err()).Err()
	}
	r.runner.env.Etcd, _ = statetest.Open(t, lease.Config{
		Endpoints: r.e.Endpoints(), RequestTimeout: 2 * time.Second, DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(timeOut)},
	})
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	err := r.runner.Run(ctx, cluster.Claim{
		Key: Key, Spec: []byte("{}"), Epoch: r.put(cluster.ClaimPath(Key), "{}"), Held: r.ctx, Report: func(cluster.Condition) { cancel() },
	})
	if !errors.Is(err, context.Canceled) || !timedOut.Load() {
		t.Errorf("want a round after the timeout (timed out: %t), got %v", timedOut.Load(), err)
	}
}

func TestOnlyOneTrimResourceIsAllowed(t *testing.T) {
	r := newRig(t)
	_, end := r.run(cluster.Key{Kind: Kind, ID: "other"}, `{}`)
	if err := end(nil); !cluster.IsPermanent(err) || !strings.Contains(err.Error(), "trim/topics") {
		t.Errorf("another one: %v; want a permanent error that names the one there is", err)
	}
}

// CreateIfMissing does not overwrite an existing spec.
func TestCreateIfMissingKeepsAnExistingSpec(t *testing.T) {
	r := newRig(t)
	for before, want := range map[string]string{`{"paused":true}`: `{"paused":true}`, "": string(Default())} {
		r.put(cluster.ResourcePath(Key), before)
		if err := CreateIfMissing(r.ctx, r.store); err != nil {
			t.Fatal(err)
		}
		found, err := r.store.Read(r.ctx, cluster.ResourcePath(Key))
		if err != nil || string(found[0].Value) != want {
			t.Errorf("after %q it is %s, %v; want %s", before, found[0].Value, err, want)
		}
	}
	if err := r.runner.Check(Default()); err != nil {
		t.Error(err)
	}
}

// A full store accepts only deletions, which are what it needs.
func TestAFullStoreIsTrimmed(t *testing.T) {
	r := newRig(t, fmt.Sprint("--quota-backend-bytes=", 2<<20), "--backend-batch-limit=1") // its size counts only what it has committed
	h := r.hold(`{"retention":"1h","max_events":2}`)
	full := false
	for i := 0; !full; i++ {
		_, err := r.store.Commit(r.ctx, []cluster.Op{{Path: fmt.Sprintf("topics/a/%d", i), Value: make([]byte, 500_000)}})
		full = errors.Is(err, cluster.ErrRefused)
	}
	r.advance(time.Second, h)
	if n := len(r.listKeys("topics/")); n != 1 {
		t.Errorf("%d events are left; want the one that fits into a third of the quota", n)
	}
}

// Events beyond the limit of one pass are deleted in further passes.
func TestAnyNumberOfEventsIsTrimmed(t *testing.T) {
	const n = 250
	r := newRig(t)
	r.publish("a", 1, n)
	h := r.hold(`{"retention":"1h","max_events":10}`)
	h.perPass = 100
	r.advance(0, h)
	if left := r.listKeys("topics/"); len(left) != 10 || left[0] != fmt.Sprintf("a/e%06d", n-9) {
		t.Errorf("left are %d events, the first %v", len(left), left[:min(len(left), 1)])
	}
	r.expectTrimmed(map[string]int{metrics.TrimPassed: n - 10})
}

func TestBadSpecs(t *testing.T) {
	for spec, wantText := range map[string]string{
		`{"retention":"200h"}`:                       "retention",
		`{"retention":"2h","max_retention":"1h"}`:    "more than max_retention",
		`{"max_events":-1}`:                          "max_events",
		`{"every":"1ms"}`:                            "every",
		`{"grace":"-1s"}`:                            "grace",
		`{"retension":"1h"}`:                         `did you mean "retention"`,
		`{"retention":24}`:                           "retention",
		`{"retention":"1h","max_retention":"9000h"}`: "max_retention",
	} {
		if err := New(kindenv.New(kindenv.Offline())).Check([]byte(spec)); err == nil || !strings.Contains(err.Error(), wantText) {
			t.Errorf("%s: %v; want %q in it", spec, err, wantText)
		}
	}
}

// The defaults with which the reference is compared are the real ones.
func TestDocsShowTheDefaults(t *testing.T) {
	spectest.CheckDefaults(t, spectest.Read(t, Kind), parseSpec, `{"weight": 1}`)
}

// The age that the index gives for a revision is never too high, and not much too low.
func TestAgeIsNeverOverestimated(t *testing.T) {
	for _, retention := range []time.Duration{0, time.Hour, 10 * time.Hour} {
		s := defaultSpec()
		s.Retention, s.MaxRetention, s.Every = cluster.Duration(retention), cluster.Duration(10*time.Hour), cluster.Duration(time.Minute)
		random := rand.New(rand.NewPCG(1, 2))
		var a ageIndex
		var written []time.Duration // the accumulated time at which each revision was written
		for range 5000 {
			for range random.IntN(3) {
				written = append(written, time.Duration(a.Counted))
			}
			a.addMarker(int64(len(written)), &s)
			if len(a.Marks) > 3*markersPerRetention {
				t.Fatalf("there are %d marks", len(a.Marks))
			}
			slack := max(s.Retention/markersPerRetention, s.Every) + 4*s.Every // rounds are at most two minutes apart
			a.checkAge(t, written, s.Retention, slack)
			a.checkAge(t, written, s.MaxRetention, slack+s.MaxRetention/markersPerRetention)
			a.Counted += cluster.Duration(random.Int64N(int64(2 * time.Minute)))
		}
	}
}

// checkAge checks that no revision younger than age counts as that old, and that every revision older than age plus
// slack does.
func (a *ageIndex) checkAge(t *testing.T, written []time.Duration, age, slack cluster.Duration) {
	t.Helper()
	old := func(rev int) time.Duration { return time.Duration(a.Counted) - written[rev] }
	rev := int(a.revOlderThan(time.Duration(age)))
	if rev > 0 && old(rev-1) < time.Duration(age) {
		t.Fatalf("revision %d is taken for %v old; it is %v", rev, time.Duration(age), old(rev-1))
	}
	if rev < len(written) && old(rev) > time.Duration(age+slack) {
		t.Fatalf("revision %d is %v old, and not taken for %v", rev+1, old(rev), time.Duration(age))
	}
}

// A step of the wall clock makes nothing older. Here it steps by a quarter of a century: in the synctest bubble it is
// the year 2000, as it might be on the previous holder.
func TestAWallClockMakesNothingOlder(t *testing.T) {
	r := newRig(t)
	rev := r.publish("a", 1, 1)
	h := r.hold(shortSpec)
	synctest.Test(t, func(*testing.T) { h.ages.addMarker(rev, h.spec) })
	r.now = r.now.Add(time.Second)
	if err := h.saveAges(); err != nil {
		t.Fatal(err)
	}
	h = r.hold(shortSpec)
	r.advance(59*time.Minute, h)
	r.expectEvents("a/e000001")
	r.advance(time.Minute, h)
	r.expectEvents()
}

// Time measured by one holder counts for the next. Time without a holder does not count.
func TestAgeAccumulatesAcrossHolders(t *testing.T) {
	r := newRig(t)
	r.publish("a", 1, 1)
	h := r.hold(shortSpec)
	r.advance(0, h)
	r.now = r.now.Add(40 * time.Minute)
	if err := h.saveAges(); err != nil {
		t.Fatal(err)
	}
	r.now = r.now.Add(240 * time.Hour) // no node holds the resource
	h = r.hold(shortSpec)
	r.advance(19*time.Minute, h)
	r.expectEvents("a/e000001")
	r.advance(time.Minute, h)
	r.expectEvents()
}

// Keys may be restored into another store, whose revisions start again.
func TestMarksOfAnotherStoreAreIgnored(t *testing.T) {
	r := newRig(t)
	value, err := json.Marshal(ageIndex{Counted: cluster.Duration(100 * time.Hour), Marks: []ageMarker{{At: 0, Rev: 1_000_000}}})
	if err != nil {
		t.Fatal(err)
	}
	r.put(cluster.StatePath(Key, agesName), string(value))
	r.publish("a", 1, 1)
	h := r.hold(shortSpec)
	r.advance(time.Minute, h)
	r.expectEvents("a/e000001")
}
