package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/metrics/rates"
	"github.com/drm-cluster/drm/resources/trim"
)

// When drm drain returns, all connections come from other nodes, and the drained node is still running.
func TestDrainReturnsAfterAllResourcesMoved(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	s := newTestCluster(t)
	s.start("a", "b", "c")
	for i := range 60 {
		s.put("websocket", fmt.Sprintf("r%d", i), "")
	}
	s.awaitConnections(60)
	before := len(s.rec.Record().Conns)
	claims, err := s.Claims(s.ctx)
	if err != nil {
		t.Fatal(err)
	}
	on := 0
	for _, c := range claims {
		if c.Node == "b" {
			on++
		}
	}
	code, stdout, stderr := callDRM(s.env, "drain", "b", "--deadline", "5m")
	r := s.rec.Record()
	claims, err = s.Claims(s.ctx)
	if err != nil {
		t.Fatal(err)
	}
	if code != exitOK || !strings.HasPrefix(stdout, fmt.Sprintf("b is drained of %d resources: ", on)) {
		t.Fatalf("code %d: %s%s", code, stdout, stderr)
	}
	if r.Open != 60 || len(r.Conns)-before != on {
		t.Errorf("%d of 60 connections are open, %d were reopened, want the %d of b", r.Open, len(r.Conns)-before, on)
	}
	if len(claims) != 60 || slices.ContainsFunc(claimNodes(claims), func(node string) bool { return node == "b" }) {
		t.Errorf("after the drain the claims are %v", claims)
	}
	if !strings.Contains(stderr, "checking that they run") {
		t.Errorf("no progress is shown:\n%s", stderr)
	}
	if n := s.Nodes()[1]; !n.Worker.Running() {
		t.Error("the node has ended")
	}
}

// drm get lists trim/topics only on request.
func TestGetHidesTheTrimResource(t *testing.T) {
	s := newTestCluster(t)
	s.start("a")
	s.put("websocket", "r1", "")
	if err := s.Put(s.ctx, cluster.ResourcePath(trim.Key), string(trim.Default())); err != nil {
		t.Fatal(err)
	}
	s.awaitConnections(1)
	s.awaitHeld(trim.Key)
	for args, want := range map[string][]string{
		"get": {"websocket/r1"}, "get trim": {"trim/topics"}, "get trim/topics": {"trim/topics"},
	} {
		_, stdout, _ := callDRM(s.env, strings.Fields(args)...)
		var names []string
		for _, line := range strings.Split(strings.TrimSpace(stdout), "\n")[1:] {
			names = append(names, strings.Fields(line)[0])
		}
		if !slices.Equal(names, want) {
			t.Errorf("drm %s shows %v; want %v", args, names, want)
		}
	}
}

// drm get --watch prints each change once, until it is interrupted.
func TestGetWatchPrintsChanges(t *testing.T) {
	s := newTestCluster(t)
	s.start("a --zone=eu-1")
	s.put("websocket", "r1", "")
	s.put("websocket", "r2", "")
	s.awaitConnections(2)
	read, write := io.Pipe()
	signals, ended := make(chan os.Signal, 1), make(chan int, 1)
	go func() {
		ended <- run(process{env: s.env, stdout: write, stderr: os.Stderr, signals: signals}, strings.Fields("get websocket -w --label zone=eu-1"))
		write.Close()
	}()
	lines := bufio.NewScanner(read)
	var seen []string
	for lines.Scan() {
		words := strings.Fields(lines.Text())
		seen = append(seen, words[0]+" "+words[1])
		if len(seen) == 3 { // the header and both resources
			if code, _, stderr := callDRM(s.env, "remove", "websocket/r1"); code != exitOK {
				t.Fatal(stderr)
			}
		}
		if words[1] == stateRemoved {
			signals <- os.Interrupt
		}
	}
	want := []string{"RESOURCE STATE", "websocket/r1 held", "websocket/r2 held", "websocket/r1 removed"}
	between := seen[3 : len(seen)-1] // the resource may be printed while it is stopping
	if code := <-ended; code != exitOK || !slices.Equal(slices.Concat(seen[:3], seen[len(seen)-1:]), want) || len(between) > 1 {
		t.Errorf("code %d, shown %q; want %q", code, seen, want)
	}
}

// Every node can report the rates of every resource.
func TestTop(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t)
	s.start("a", "b")
	spec := `{"url": "ws://127.0.0.1:1/?token=sesame", "reconnect": {"initial": "100ms", "max": "100ms"}}`
	if err := s.Put(s.ctx, "resources/websocket/sick", spec); err != nil {
		t.Fatal(err)
	}
	for _, n := range s.Nodes() { // a failing resource moves to another node, so the holders may differ
		wait.Until(t, "node "+n.ID+" knows of errors", func() bool {
			var reported rates.Report
			return n.Get(s.ctx, "/v1/rates?resource=websocket/sick", &reported) == nil && reported.Total.Errors > 0 && reported.Node != ""
		})
	}
	// Each move resets the counts, so a single sample may be zero.
	rows := regexp.MustCompile(`(?m)^websocket/sick +0 +0 +(0\.\d+|[1-9][0-9.]*) +0 +[ab] +-$`)
	last := ""
	wait.Until(t, "top shows its errors", func() bool {
		code, stdout, _ := callDRM(s.env, "top")
		if stdout != last {
			t.Logf("top shows:\n%s", stdout)
		}
		last = stdout
		return code == exitOK && rows.MatchString(stdout) && strings.Contains(stdout, "\nall ")
	})
	parts := []string{
		"websocket/sick ", "holds it", `"url": "ws://127.0.0.1:1/?token=xxxxx"`, "MESSAGES/S",
		"/drm/resources/websocket/sick ", "/drm/claims/websocket/sick ",
	}
	wait.Until(t, fmt.Sprintf("describe has all of %q", parts), func() bool {
		code, stdout, _ := callDRM(s.env, "describe", "websocket/sick")
		if strings.Contains(stdout, "sesame") {
			t.Fatalf("the secret is shown:\n%s", stdout)
		}
		return code == exitOK && !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(stdout, part) })
	})
}

func claimNodes(claims map[cluster.Key]fleet.Claim) []string {
	var nodes []string
	for _, c := range claims {
		nodes = append(nodes, c.Node)
	}
	return nodes
}

// JSON output is valid, and encodes numbers that a reader might round as strings.
func TestOperatorsJSON(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t)
	s.start("a")
	s.put("websocket", "r1", "")
	s.put("webscoket", "typo", "")
	s.put("websocket", "eu/btc", "")
	s.awaitConnections(1)
	var all []struct {
		Key, Kind, ID, State, Holder, Epoch string
		Pending                             struct{ Reason string }
	}
	var nodes []struct {
		ID, State string
		Held      int
	}
	var why struct {
		Why, Epoch string
		Nodes      []struct {
			Node  string
			Holds bool
		}
	}
	var moves struct{ Moves []struct{ From, To string } }
	for _, test := range []struct {
		args string
		into any
	}{{"get", &all}, {"nodes", &nodes}, {"explain websocket/r1", &why}, {"rebalance --dry-run", &moves}} {
		code, stdout, stderr := callDRM(s.env, append(strings.Fields(test.args), "-o", "json")...)
		decoder := json.NewDecoder(bytes.NewReader([]byte(stdout)))
		if err := decoder.Decode(test.into); err != nil || code != exitOK || stderr != "" {
			t.Errorf("drm %s: code %d, %v: %s%s", test.args, code, err, stdout, stderr)
		}
	}
	if len(all) != 3 || all[0].Pending.Reason != cluster.UnheldKind || all[1].Holder != "a" || all[1].Epoch == "" ||
		all[2].Key != "/drm/resources/websocket/eu/btc" || all[2].State != control.StateMalformed {
		t.Errorf("get: %+v", all)
	}
	if len(nodes) != 1 || nodes[0].Held != 1 || nodes[0].State != "ready" {
		t.Errorf("nodes: %+v", nodes)
	}
	if why.Epoch != all[1].Epoch || len(why.Nodes) != 1 || !why.Nodes[0].Holds {
		t.Errorf("explain: %+v", why)
	}
}
