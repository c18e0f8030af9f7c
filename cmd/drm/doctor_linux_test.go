package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/cmd/drm/internal/diagnose"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// callDoctor runs drm doctor, and returns its exit code and a function that looks up the finding of a check.
func callDoctor(t *testing.T, env []string, args ...string) (code int, of func(check string) diagnose.Finding) {
	t.Helper()
	code, stdout, stderr := callDRM(env, append([]string{"doctor", "-o", "json"}, args...)...)
	var found []struct{ Check, State, Says, Remedy string }
	if err := json.Unmarshal([]byte(stdout), &found); err != nil {
		t.Fatalf("code %d, %v: %s%s", code, err, stdout, stderr)
	}
	t.Logf("drm doctor: %+v", found)                   // one finding often explains why another is missing
	return code, func(check string) diagnose.Finding { // the worst comes first
		for _, f := range found {
			if f.Check == check {
				return diagnose.Finding{Check: f.Check, State: diagnose.Health(slices.Index([]string{"ok", "warning", "critical", "unknown"}, f.State)), Message: f.Says, Remedy: f.Remedy}
			}
		}
		t.Errorf("no check %s in %s", check, stdout)
		return diagnose.Finding{}
	}
}

// expectFinding checks a finding's state and text, and that a problem comes with a remedy.
func expectFinding(t *testing.T, f diagnose.Finding, state diagnose.Health, wantText string) {
	t.Helper()
	if f.State != state || !strings.Contains(f.Message, wantText) || state != diagnose.OK && f.Remedy == "" {
		t.Errorf("%s is %v: %s; %s; want %v: %s", f.Check, f.State, f.Message, f.Remedy, state, wantText)
	}
}

// Each node check first passes, and then fails on a real fault.
func TestDoctorOfNodes(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t)
	access := filepath.Join(t.TempDir(), "access")
	if err := os.WriteFile(access, []byte("doctor read a-token-of-the-doctor\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.start("a", "b")
	if code, of := callDoctor(t, s.env); code != 0 {
		t.Errorf("code %d with all well: %+v", code, of("nodes"))
	}
	code, stdout, _ := callDRM(s.env, "doctor")
	if code != 0 || !strings.HasPrefix(stdout, "drm OK - ") {
		t.Errorf("code %d: %s", code, stdout)
	}

	ca := certtest.New(t, t.TempDir())
	ca.LeafUntil("c", time.Now().Add(24*time.Hour))
	s.start("c --max-backlog=7 --access-file=" + access + " --listen-cert=" + ca.Cert("c") + " --listen-key=" + ca.Key("c"))
	code, of := callDoctor(t, s.env)
	expectFinding(t, of("port"), diagnose.Warning, "request to node c failed")
	if code != 1 {
		t.Errorf("code %d; want 1", code)
	}
	if _, stdout, _ := callDRM(s.env, "top", "-o", "json"); !strings.Contains(stdout, `"error": "call node c at `) {
		t.Errorf("of a node that doesn't answer, drm top says %s", stdout)
	}
	known := []string{"--token", "a-token-of-the-doctor", "--node-cacert", ca.Cert("ca")}
	_, of = callDoctor(t, s.env, known...)
	expectFinding(t, of("flags"), diagnose.Warning, `--max-backlog is "50000" on a, b; "7" on c`)
	expectFinding(t, of("port"), diagnose.Warning, "the certificate of node c expires on ")
	ca.LeafUntil("c", time.Now().Add(30*24*time.Hour))
	if _, of = callDoctor(t, s.env, known...); of("port").State != diagnose.OK {
		t.Errorf("with a certificate that was renewed: %+v", of("port"))
	}

	few := &unix.Rlimit{Cur: 20, Max: 20}
	if err := unix.Prlimit(s.Nodes()[0].Worker.PID, unix.RLIMIT_NOFILE, few, nil); err != nil {
		t.Fatal(err)
	}
	_, of = callDoctor(t, s.env)
	expectFinding(t, of("descriptors"), diagnose.Warning, "node a has ")
}

// The nodes' keys in etcd are enough to detect mismatched versions and down nodes.
func TestDoctorOfKeys(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	client, env := etcdtest.Client(t, etcd.Endpoints()), []string{"ETCDCTL_ENDPOINTS=" + etcd.Endpoint}
	code, of := callDoctor(t, env)
	expectFinding(t, of("nodes"), diagnose.Critical, "no node is running")
	if code != 2 {
		t.Errorf("code %d; want 2", code)
	}
	for id, more := range map[string]string{"old": `"version":"v1","term":1`, "new": `"version":"v2","term":2`, "gone": `"term":3`} {
		value := `{"kinds":["websocket"],"weight":100,"planners":[2],"reads":["trigger/1"],"ttl":"8s","address":"127.0.0.1:1",` + more + `}`
		if _, err := client.Put(t.Context(), "/drm/nodes/"+id, value); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := client.Delete(t.Context(), "/drm/nodes/gone"); err != nil {
		t.Fatal(err)
	}
	_, of = callDoctor(t, env)
	expectFinding(t, of("versions"), diagnose.Warning, `"v1" on old`)
	expectFinding(t, of("nodes"), diagnose.Warning, "down: gone")
	if _, err := client.Put(t.Context(), "/drm/nodes/late", `{"weight":100,"planners":[1,2],"reads":["restart/2"],"term":4}`); err != nil {
		t.Fatal(err)
	}
	_, of = callDoctor(t, env)
	expectFinding(t, of("versions"), diagnose.Critical, "node late runs drm 0.6 or older")
}

// The TTL check accounts for the measured renewal latency.
func TestDoctorOfTTL(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	etcd := etcdtest.Start(t)
	client := etcdtest.Client(t, etcd.Endpoints())
	node := func(timing string) {
		value := `{"kinds":["websocket"],"weight":100,"planners":[2],"reads":["trigger/1"],"term":1,"address":"127.0.0.1:1",` + timing + `}`
		if _, err := client.Put(t.Context(), "/drm/nodes/a", value); err != nil {
			t.Fatal(err)
		}
	}
	slow := []string{"ETCDCTL_ENDPOINTS=" + startSlowProxy(t, etcd.Endpoint, 200*time.Millisecond)}
	node(`"ttl":"5s"`) // enough for responses within 160 ms
	_, of := callDoctor(t, slow)
	expectFinding(t, of("ttl"), diagnose.Warning, "node a has a TTL of 5s")
	node(`"ttl":"2m","stop_budget":"58s"`)
	_, of = callDoctor(t, slow)
	expectFinding(t, of("ttl"), diagnose.Warning, "node a has a TTL of 2m")
	node(`"ttl":"2m"`)
	_, of = callDoctor(t, slow)
	expectFinding(t, of("ttl"), diagnose.OK, "")
}

// startSlowProxy returns the address of a proxy to endpoint that delays each write by pause.
func startSlowProxy(t *testing.T, endpoint string, pause time.Duration) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	forwardConnections(t, listener, endpoint, pause)
	return "http://" + listener.Addr().String()
}

// forwardConnections forwards a listener's connections to endpoint until the test ends, and delays each write by pause.
func forwardConnections(t *testing.T, listener net.Listener, endpoint string, pause time.Duration) {
	var passing sync.WaitGroup
	t.Cleanup(func() { listener.Close(); passing.Wait() })
	passing.Go(func() {
		for {
			from, err := listener.Accept()
			if err != nil {
				return
			}
			to, err := net.Dial("tcp", strings.TrimPrefix(endpoint, "http://"))
			if err != nil {
				t.Error(err)
				return
			}
			passing.Go(func() { _, _ = io.Copy(from, to); from.Close() })
			passing.Go(func() { _, _ = io.Copy(delayedWriter{to, pause}, from); to.Close() })
		}
	})
}

// delayedWriter sleeps before each write.
type delayedWriter struct {
	net.Conn
	pause time.Duration
}

func (l delayedWriter) Write(b []byte) (int, error) {
	_ = times.Sleep(context.Background(), l.pause)
	return l.Conn.Write(b)
}

// The quota check warns, and then turns critical, before etcd is full and rejects writes.
func TestDoctorOfQuota(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	// etcd updates its size after each write
	etcd := etcdtest.Start(t, fmt.Sprint("--quota-backend-bytes=", 64<<20), "--backend-batch-limit=1")
	client, env := etcdtest.Client(t, etcd.Endpoints()), []string{"ETCDCTL_ENDPOINTS=" + etcd.Endpoint}
	_, of := callDoctor(t, env)
	seen := []diagnose.Health{of("quota").State}
	for i := 0; seen[len(seen)-1] != diagnose.Critical; i++ {
		if _, err := client.Put(t.Context(), fmt.Sprint("/other/", i), strings.Repeat("x", 1<<20)); err != nil {
			t.Fatalf("after %v: %v", seen, err)
		}
		if _, of = callDoctor(t, env); of("quota").State != seen[len(seen)-1] {
			seen = append(seen, of("quota").State)
			expectFinding(t, of("quota"), seen[len(seen)-1], " % of etcd's quota is used")
		}
	}
	if !slices.Equal(seen, []diagnose.Health{diagnose.OK, diagnose.Warning, diagnose.Critical}) {
		t.Errorf("as etcd fills, its quota is %v", seen)
	}
}

func TestDoctorWithoutAQuota(t *testing.T) {
	t.Parallel()
	_, of := callDoctor(t, []string{"ETCDCTL_ENDPOINTS=" + etcdtest.Start(t, "--quota-backend-bytes=-1").Endpoint})
	expectFinding(t, of("quota"), diagnose.OK, "etcd has no quota")
}

// An etcd that is unusable, or soon will be, is reported under the check that names the cause.
func TestDoctorOfEtcd(t *testing.T) {
	t.Parallel()
	full := etcdtest.Start(t, fmt.Sprint("--quota-backend-bytes=", 10<<20))
	filler := etcdtest.Client(t, full.Endpoints())
	for i := 0; ; i++ {
		if _, err := filler.Put(t.Context(), fmt.Sprint("/other/", i), strings.Repeat("x", 1<<20)); err != nil {
			break // etcd is full
		}
	}
	_, of := callDoctor(t, []string{"ETCDCTL_ENDPOINTS=" + full.Endpoint})
	expectFinding(t, of("alarm"), diagnose.Critical, "")

	small := etcdtest.Start(t, "--bcrypt-cost=4")
	client, env := etcdtest.Client(t, small.Endpoints()), []string{"ETCDCTL_ENDPOINTS=" + small.Endpoint}
	_, of = callDoctor(t, env, "--endpoints", small.Endpoint+",http://127.0.0.1:1")
	if f := of("etcd"); f.State != diagnose.Warning || !strings.Contains(f.Message, "127.0.0.1:1") {
		t.Errorf("with an unreachable endpoint: %+v", f)
	}
	code, of := callDoctor(t, env, "--endpoints", "127.0.0.1:1")
	expectFinding(t, of("endpoints"), diagnose.Critical, "127.0.0.1:1")
	if code != 2 {
		t.Errorf("code %d without an etcd; want 2", code)
	}
	enableViewer(t, client)
	_, of = callDoctor(t, env, "--user", "eve:pass")
	expectFinding(t, of("rights"), diagnose.OK, "not checked")
	_, of = callDoctor(t, env, "--user", "eve:pass", "--prefix", "/other/")
	expectFinding(t, of("rights"), diagnose.Critical, "permission denied")
}

// enableViewer turns on authentication, with the user eve:pass, who may only read /drm/.
func enableViewer(t *testing.T, client *clientv3.Client) {
	t.Helper()
	for i, step := range []func() error{
		func() error { _, err := client.UserAdd(t.Context(), "root", "secret"); return err },
		func() error { _, err := client.UserGrantRole(t.Context(), "root", "root"); return err },
		func() error { _, err := client.RoleAdd(t.Context(), "look"); return err },
		func() error {
			_, err := client.RoleGrantPermission(t.Context(), "look", "/drm/", "/drm0", clientv3.PermissionType(clientv3.PermRead))
			return err
		},
		func() error { _, err := client.UserAdd(t.Context(), "eve", "pass"); return err },
		func() error { _, err := client.UserGrantRole(t.Context(), "eve", "look"); return err },
		func() error { _, err := client.AuthEnable(t.Context()); return err },
	} {
		if err := step(); err != nil {
			t.Fatalf("set up users, step %d: %v", i, err)
		}
	}
}

// A usage error must not exit with 2, which monitoring systems treat as critical.
func TestDoctorsUsage(t *testing.T) {
	for _, args := range [][]string{{"doctor", "--nonsense"}, {"doctor", "here"}, {"doctor", "--prefix", "/x"}} {
		if code, stdout, stderr := callDRM(nil, args...); code != int(diagnose.Unknown) {
			t.Errorf("drm %v: code %d; want 3: %s%s", args, code, stdout, stderr)
		}
	}
}

func TestDoctorFindsNodesThatCannotForward(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t)
	s.start("a --access-file="+writeTempFile(t, "access", "anonymous read\nnodes operate token-of-all-nodes"),
		"b --access-file="+writeTempFile(t, "access", "anonymous read"), "c --read-only")
	_, of := callDoctor(t, s.env)
	expectFinding(t, of("forwarding"), diagnose.Warning, "that they forward: b, c")
}

func (s *testCluster) startNode(id string, flags ...string) *fleet.Node {
	s.t.Helper()
	n, err := s.Start(s.ctx, id, flags...)
	if err != nil {
		s.t.Fatal(err)
	}
	return n
}

// checkCrashes returns doctor's finding about crashes, as soon as a node serves its history.
func (s *testCluster) checkCrashes() diagnose.Finding {
	for {
		if _, of := callDoctor(s.t, s.env); of("crashes").State != diagnose.Unknown || s.ctx.Err() != nil {
			return of("crashes")
		}
	}
}

func TestDoctorFindsCrashLoops(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t)
	crash := func(n *fleet.Node) { n.Worker.Kill(); n.ExitCode() }
	if _, err := s.startNode("a").Leave(s.ctx); err != nil { // a graceful restart is not a crash
		t.Fatal(err)
	}
	crash(s.startNode("a"))
	crash(s.startNode("a"))
	a := s.startNode("a")
	expectFinding(t, s.checkCrashes(), diagnose.OK, "")
	crash(a)
	a = s.startNode("a")
	expectFinding(t, s.checkCrashes(), diagnose.Warning, "node a is in a crash loop: 3 crashes in 20 minutes; last cause: its worker was ended by a signal")

	// Node a witnesses the crashes of a node that stays down. Its name sorts first, and so does its finding.
	for range 3 {
		crash(s.startNode("0"))
	}
	for crashes := 0.0; crashes != 3; {
		figures, err := a.Metrics(s.ctx)
		if err != nil {
			t.Fatalf("after %v crashes: %v", crashes, err)
		}
		crashes = figures[`drm_cluster_recent_crashes{crashed_node="0"}`]
	}
	expectFinding(t, s.checkCrashes(), diagnose.Warning, "node 0 is in a crash loop: 3 crashes")
}

// The log, the metric, drm rebalance and drm doctor agree on a crash loop, although the node has a new name each time.
func TestReportsExplainTheWaitForACrashLoop(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t)
	a := s.startNode("a")
	for i := range 10 {
		s.put("websocket", fmt.Sprint("r", i), "")
	}
	s.awaitConnections(10)
	for i := range 3 {
		n := s.startNode(fmt.Sprint("pod-", i))
		s.awaitLog(a, "peer="+n.ID)
		n.Worker.Kill()
		n.ExitCode()
	}
	s.awaitConnections(10)
	s.awaitResponse("http://"+a.Address+"/metrics", `drm_cluster_recent_crashes{crashed_node="pod-2"} 3`)
	last := s.startNode("pod-3")
	const reason = "node pod-3 replaces pod-2, which is in a crash loop, so rebalancing moves nothing to pod-3 for another"
	s.awaitLog(a, reason)
	s.awaitResponse("http://"+a.Address+"/v1/history", `"node": "`+last.ID+`"`)

	code, stdout, stderr := callDRM(s.env, "rebalance", "--dry-run")
	unchanged := regexp.MustCompile(`(?m)^a +100 +10 +10\npod-3 +100 +0 +0$`)
	if code != exitOK || !strings.Contains(stdout, reason) || !unchanged.MatchString(stdout) || strings.Contains(stdout, "planned") {
		t.Errorf("drm rebalance: want no moves and the reason, got code %d: %s%s", code, stdout, stderr)
	}
	_, stdout, _ = callDRM(s.env, "doctor")
	if !strings.Contains(stdout, "node pod-2 is in a crash loop: 3 crashes") || !strings.Contains(stdout, reason) {
		t.Errorf("drm doctor: want the crash loop and the wait, got %s", stdout)
	}
}

func TestDoctorAndMetricsFindExpiringCertificates(t *testing.T) {
	t.Parallel()
	ca := certtest.New(t, t.TempDir())
	soon, late := time.Now().Add(48*time.Hour), time.Now().Add(90*24*time.Hour)
	ca.LeafUntil("etcd", late)
	ca.LeafUntil("node", soon)
	ca.LeafUntil("doctor", late)
	s := newTestCluster(t)
	flags := []string{"--endpoints=" + terminateTLS(t, s.etcd.Endpoints()[0], ca.Server("etcd")), "--cacert=" + ca.Cert("ca")}
	as := func(name string) []string {
		return append([]string{"--cert=" + ca.Cert(name), "--key=" + ca.Key(name)}, flags...)
	}
	n := s.startNode("a", as("node")...)
	defer n.KillBoth() // the forwarder waits for its connections
	wantMetric := func(want time.Time) {
		t.Helper()
		figures, err := n.Metrics(s.ctx)
		if got := figures["drm_etcd_client_certificate_expiry_timestamp_seconds"]; err != nil || int64(got) != want.Unix() {
			t.Errorf("the certificate expires at %.0f (%v), want %d", got, err, want.Unix())
		}
	}
	wantFinding := func(state diagnose.Health, wantText string) {
		t.Helper()
		_, of := callDoctor(t, s.env, as("doctor")...)
		expectFinding(t, of("certificate"), state, wantText)
	}
	wantMetric(soon)
	wantFinding(diagnose.Warning, "the etcd client certificate of node a expires on")
	ca.LeafUntil("node", late)
	wantMetric(late)
	wantFinding(diagnose.OK, "is valid until")
	ca.LeafUntil("doctor", soon)
	wantFinding(diagnose.Warning, "the etcd client certificate of this command expires on")
	ca.LeafUntil("doctor", time.Now().Add(-time.Hour))
	_, of := callDoctor(t, []string{"ETCDCTL_COMMAND_TIMEOUT=200ms"}, as("doctor")...)
	expectFinding(t, of("certificate"), diagnose.Critical, "expired on")
}

// terminateTLS returns an https endpoint that forwards connections to a plain one.
func terminateTLS(t *testing.T, endpoint string, config *tls.Config) string {
	t.Helper()
	config.NextProtos = []string{"h2"}
	listener, err := tls.Listen("tcp", "127.0.0.1:0", config)
	if err != nil {
		t.Fatal(err)
	}
	forwardConnections(t, listener, endpoint, 0)
	return "https://" + listener.Addr().String()
}

// Paused resources are no finding. Invalid and unassigned ones are warnings, and critical if nothing has a holder.
func TestDoctorOfResources(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t)
	s.start("a")
	s.put("websocket", "resting", `, "paused": true`)
	if code, of := callDoctor(t, s.env); code != 0 {
		t.Errorf("code %d with a paused resource, want 0: %+v", code, of("resources"))
	}
	s.put("websocket", "broken", ",")
	s.put("job", "a", "")
	code, of := callDoctor(t, s.env)
	expectFinding(t, of("invalid"), diagnose.Warning, "1 invalid spec, such as websocket/broken")
	expectFinding(t, of("unassigned"), diagnose.Critical, "1 resource without a holder, such as job/a: kind")
	expectFinding(t, of("resources"), diagnose.OK, "troubled: 2 invalid or unassigned resources")
	if code != 2 {
		t.Errorf("code %d while nothing runs, want 2", code)
	}
}

// The doctor names the topics with the most bytes, and those with the most events.
func TestDoctorNamesTheLargestTopics(t *testing.T) {
	t.Parallel()
	endpoints := etcdtest.Start(t).Endpoints()
	client := etcdtest.Client(t, endpoints)
	for topic, size := range map[string][2]int{"long": {30, 1}, "a": {10, 100 << 10}, "b": {2, 200 << 10}, "c": {1, 100 << 10}, "small": {1, 1}} {
		for i := range size[0] {
			if _, err := client.Put(t.Context(), fmt.Sprint("/drm/topics/", topic, "/", i), strings.Repeat("x", size[1])); err != nil {
				t.Fatal(err)
			}
		}
	}
	_, of := callDoctor(t, nil, "--endpoints", endpoints[0])
	expectFinding(t, of("events"), diagnose.OK,
		"44 events in 5 topics; the largest: a (10 events, about 1.0 MiB), b (2 events, about 0.4 MiB), c (1 event, about 0.1 MiB), long (30 events")
}

// A script may parse both outputs of drm rebalance, and needs no access to the nodes' ports.
func TestRebalanceIsSilentWithoutTheNodesPorts(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t)
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	s.startNode("a", "--advertise", other.Listener.Addr().String())
	for i := range 10 {
		s.put("websocket", fmt.Sprint("r", i), "")
	}
	s.awaitConnections(10)
	s.startNode("b", "--advertise", other.Listener.Addr().String())
	code, stdout, stderr := callDRM(s.env, "rebalance", "--dry-run", "--output", "json")
	if code != exitOK || stderr != "" {
		t.Errorf("want exit code 0 and no warning, got %d: %s%s", code, stdout, stderr)
	}
}
