package main

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cmd/drm/internal/diagnose"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// watchBenchPuts records the puts under /drm-bench- until stop is called.
func watchBenchPuts(t *testing.T, client *clientv3.Client) (stop func() []*clientv3.Event) {
	ctx, cancel := context.WithCancel(t.Context())
	now, err := client.Get(ctx, "x")
	if err != nil {
		t.Fatal(err)
	}
	watch := client.Watch(ctx, "/drm-bench-", clientv3.WithPrefix(), clientv3.WithRev(now.Header.Revision+1))
	events := make(chan []*clientv3.Event)
	go func() {
		var all []*clientv3.Event
		for answer := range watch {
			all = append(all, answer.Events...)
		}
		events <- all
	}()
	return func() []*clientv3.Event {
		cancel()
		return <-events
	}
}

// requireUntouched checks that etcd contains only the foreign key, and no lease.
func requireUntouched(t *testing.T, client *clientv3.Client) {
	t.Helper()
	keys, err := client.Get(t.Context(), "", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	leases, err := client.Leases(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if keys.Count != 1 || string(keys.Kvs[0].Key) != "/drm/claims/websocket/a" || len(leases.Leases) != 0 {
		t.Errorf("%d keys and %d leases are left, want only the key that was there", keys.Count, len(leases.Leases))
	}
}

func startEtcdWithForeignKey(t *testing.T) (endpoint string, client *clientv3.Client) {
	e := etcdtest.Start(t)
	client = etcdtest.Client(t, e.Endpoints())
	if _, err := client.Put(t.Context(), "/drm/claims/websocket/a", "x"); err != nil {
		t.Fatal(err)
	}
	return e.Endpoint, client
}

// The benchmark writes only leased keys, so that nothing survives however it exits, and it leaves existing keys alone.
func TestBench(t *testing.T) {
	t.Parallel()
	endpoint, client := startEtcdWithForeignKey(t)
	stop := watchBenchPuts(t, client)
	code, stdout, stderr := callDRM(nil, "bench", "--endpoints", endpoint, "--resources", "200", "-o", "json")
	if code != exitOK {
		t.Fatalf("code %d: %s", code, stderr)
	}
	var got diagnose.BenchResult
	if err := json.Unmarshal([]byte(stdout), &got); err != nil {
		t.Fatalf("%v in: %s", err, stdout)
	}
	if got.PutsPerSecond <= 0 || got.ClaimsPerSecond <= 0 || got.TakenOver < 66 || got.TakeoverMS <= 0 || got.HeldTwice != 0 ||
		got.ReadMS.Max <= 0 || got.PutMS.P50 <= 0 || got.RenewalMS.P99 <= 0 || got.LeastTTL != 1 || got.TTL.Granted != 8 || got.TTL.Message == "" {
		t.Errorf("figures are missing or senseless: %s", stdout)
	}
	events := stop()
	if len(events) < 3*200 { // puts, resources, claims
		t.Errorf("only %d events were seen", len(events))
	}
	for _, e := range events {
		if e.Type == clientv3.EventTypePut && e.Kv.Lease == 0 {
			t.Fatalf("%s is on no lease", e.Kv.Key)
		}
	}
	requireUntouched(t, client)

	code, stdout, _ = callDRM(nil, "bench", "--endpoints", endpoint, "--resources", "3", "--nodes", "2")
	if code != exitOK || !strings.Contains(stdout, "claims, 2 nodes") || !strings.Contains(stdout, "TTL 8s") {
		t.Errorf("code %d, table:\n%s", code, stdout)
	}
	requireUntouched(t, client)
}

// An interrupted benchmark leaves nothing in etcd.
func TestBenchInterrupted(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	endpoint, client := startEtcdWithForeignKey(t)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	nodes := client.Watch(ctx, "/drm-bench-", clientv3.WithPrefix())
	signals := make(chan os.Signal, 1)
	var stderr bytes.Buffer
	ended := make(chan int)
	go func() {
		p := process{stdout: new(bytes.Buffer), stderr: &stderr, signals: signals}
		ended <- run(p, []string{"bench", "--endpoints", endpoint, "--resources", "2000"})
	}()
	for answer := range nodes {
		if key := string(answer.Events[0].Kv.Key); strings.Contains(key, "/claims/") {
			break
		}
	}
	signals <- syscall.SIGINT
	if code := <-ended; code != exitError || !strings.Contains(stderr.String(), "interrupted; nothing is left in etcd") {
		t.Errorf("code %d: %s", code, stderr.String())
	}
	requireUntouched(t, client)
}

// Invalid settings are rejected with a reason.
func TestBenchRefuses(t *testing.T) {
	t.Parallel()
	endpoint, client := startEtcdWithForeignKey(t)
	full := etcdtest.Start(t)
	full.SetAlarm(t, pb.AlarmRequest_ACTIVATE, pb.AlarmType_NOSPACE)
	withAuth := startReadOnlyEtcd(t)
	for _, test := range []struct {
		name, args string
		code       int
		wantText   string
	}{
		{"no resources", "--resources 0", exitConfig, "--resources is 0; it must be from 1 to 1000000"},
		{"fewer than none", "--resources -5", exitConfig, "--resources is -5"},
		{"too many resources", "--resources 1000001", exitConfig, "--resources is 1000001"},
		{"no node to take over", "--nodes 1", exitConfig, "--nodes is 1; it must be from 2 to 100"},
		{"no TTL", "--ttl 0s", exitConfig, "--ttl is 0s"},
		{"nobody there", "--endpoints 127.0.0.1:1", exitUnreachable, "127.0.0.1:1"},
		{"a prefix without its end", "--scratch /here", exitConfig, "must end in /"},
		{"somebody's prefix", "--scratch /drm/", exitConfig, "prefix /drm/ already has 1 keys; set --scratch to an empty prefix"},
		{"no space", "--endpoints " + full.Endpoint, exitUnreachable, "etcdctl alarm disarm"},
		{"no permission", "--endpoints " + withAuth + " --user reader:pass", exitConfig, "or set --scratch to a prefix that the user can write"},
		{"a prefix to read only", "--scratch /drm/ --endpoints " + withAuth + " --user reader:pass", exitConfig, "permission denied"},
		{"no user", "--endpoints " + withAuth, exitConfig, "etcd requires authentication"},
	} {
		t.Run(test.name, func(t *testing.T) {
			env := etcdEnv(endpoint)
			if test.name == "nobody there" {
				env = nil
			}
			code, stdout, stderr := callDRM(env, append([]string{"bench"}, strings.Fields(test.args)...)...)
			if code != test.code || !strings.Contains(stderr, test.wantText) || stdout != "" {
				t.Errorf("code %d, want %d and %q; it said:\n%s%s", code, test.code, test.wantText, stdout, stderr)
			}
		})
	}
	requireUntouched(t, client)
}

// startReadOnlyEtcd starts an etcd with authentication, on which the user reader can only read /drm/.
func startReadOnlyEtcd(t *testing.T) (endpoint string) {
	t.Helper()
	e := etcdtest.Start(t, "--bcrypt-cost=4")
	c, ctx := etcdtest.Client(t, e.Endpoints()), t.Context()
	for i, step := range []func() error{
		func() error { _, err := c.UserAdd(ctx, "root", "secret"); return err },
		func() error { _, err := c.UserGrantRole(ctx, "root", "root"); return err },
		func() error { _, err := c.RoleAdd(ctx, "look"); return err },
		func() error {
			_, err := c.RoleGrantPermission(ctx, "look", "/drm/", "/drm0", clientv3.PermissionType(clientv3.PermRead))
			return err
		},
		func() error { _, err := c.UserAdd(ctx, "reader", "pass"); return err },
		func() error { _, err := c.UserGrantRole(ctx, "reader", "look"); return err },
		func() error { _, err := c.AuthEnable(ctx); return err },
	} {
		if err := step(); err != nil {
			t.Fatalf("set up users, step %d: %v", i, err)
		}
	}
	return e.Endpoint
}

// With --auth, the benchmark starts its own etcd servers.
func TestBenchAuth(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Setenv(beDRM, "1") // the test binary must act as "drm etcd"
	code, stdout, stderr := callDRM(nil, "bench", "--auth", "--resources", "300", "-o", "json")
	var got diagnose.AuthCost
	if err := json.Unmarshal([]byte(stdout), &got); code != exitOK || err != nil {
		t.Fatalf("code %d, %v: %s%s", code, err, stdout, stderr)
	}
	if got.Resources != 300 || got.With.ClaimsMS <= 0 || got.Without.TakeoverMS <= 0 || got.With.ProcessorMS <= 0 || got.Claims <= 0 || got.Takeover <= 0 {
		t.Errorf("figures are missing: %s", stdout)
	}
}
