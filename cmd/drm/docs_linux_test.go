package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/base/build"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// The transcripts in docs/operations.md and testdata/operations.txt match the real output. go test ./cmd/drm
// -run TestOperations -update regenerates both.
func TestOperations(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	page, more := transcript{path: "../../docs/operations.md"}, transcript{path: "testdata/operations.txt"}
	page.read(t)
	more.read(t)
	s := newTestCluster(t)
	s.start("a --zone=eu-1 --label=disk=ssd", "b --zone=eu-2 --capacity=3", "c --zone=eu-3")
	s.put("websocket", "fast", `, "requires": {"disk": "ssd"}`)
	for i := range 6 {
		s.put("websocket", fmt.Sprintf("r%d", i+1), "")
	}
	s.awaitConnections(7)
	s.awaitBalanced()
	s.put("websocket", "big", `, "requires": {"zone": "eu-2"}, "weight": 9`)
	s.put("websocket", "far", `, "requires": {"zone": "us-1"}`)
	s.put("webscoket", "typo", "")
	s.put("websocket", "eu/btc", "")
	for _, part := range []string{"look", "explain", "drain", "refused", "trouble", "deliveries", "decide"} {
		if prepare := map[string]func(){
			"refused": s.awaitBalanced, "trouble": func() { s.putFailingResource("sick") }, "deliveries": s.publishOrders,
			"decide": func() { s.shop.fixed.Store(true) },
		}[part]; prepare != nil {
			prepare()
		}
		page.play(s, "shell "+part)
		more.play(s, "shell "+part)
	}
	s.awaitDelivered()
	s.awaitConnections(7)
	page.check(t)
	more.check(t)
}

// transcript is a file of commands and their output.
type transcript struct{ path, is, want string }

func (f *transcript) read(t *testing.T) {
	t.Helper()
	text, err := os.ReadFile(f.path)
	if err != nil {
		t.Fatal(err)
	}
	f.is, f.want = string(text), string(text)
}

// play runs the commands of the named section, if the file has it.
func (f *transcript) play(s *testCluster, name string) {
	s.t.Helper()
	for _, part := range snippets.FindAllStringSubmatch(f.is, -1) {
		if part[1] == name {
			f.want = replaceSection(s.t, f.want, name, "```console\n"+s.play(part[2])+"```\n")
		}
	}
}

func (f *transcript) check(t *testing.T) {
	t.Helper()
	if *update {
		if err := os.WriteFile(f.path, []byte(f.want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if f.is != f.want {
		t.Errorf("%s differs from the output; to update it, run: go test ./cmd/drm -run TestOperations -update\n%s", f.path, f.want)
	}
}

// awaitBalanced waits until each node holds its share.
func (s *testCluster) awaitBalanced() {
	s.t.Helper()
	wait.Until(s.t, "each has its part", func() bool {
		held, err := s.CountClaims(s.ctx)
		return err == nil && min(held["a"], held["b"], held["c"]) == 2 && max(held["a"], held["b"], held["c"]) == 3
	})
}

// putFailingResource creates a resource that cannot connect, and waits until its holder has reported the error.
func (s *testCluster) putFailingResource(id string) {
	s.t.Helper()
	key := cluster.Key{Kind: "websocket", ID: id}
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	noted := s.etcd.Watch(ctx, "/drm/"+cluster.StatusPath(key))
	spec := `{"url": "ws://127.0.0.1:1/", "reconnect": {"initial": "1h", "max": "1h"}}`
	if err := s.Put(ctx, cluster.ResourcePath(key), spec); err != nil {
		s.t.Fatal(err)
	}
	for answer := range noted {
		for _, event := range answer.Events {
			if strings.Contains(string(event.Kv.Value), "backing_off") {
				return
			}
		}
	}
	s.t.Fatal("no trouble was noted")
}

var (
	snippets  = regexp.MustCompile("(?s)<!-- (shell [^\n]*) -->\n```console\n(.*?)```\n<!-- end -->\n")
	drainLine = regexp.MustCompile(`(?m)^\w+: (\d+ of \d+ still here|it holds no resource).*\n`)
	loopback  = regexp.MustCompile(`127\.0\.0\.1:\d+`)
	varying   = []struct {
		what *regexp.Regexp
		as   string
	}{
		{regexp.MustCompile(regexp.QuoteMeta(build.Current().Version)), "0.8.0"},
		{regexp.MustCompile(`\d[0-9hms]* ago`), "3s ago"},
		{regexp.MustCompile(`revision \d+`), "revision 48213"},
		{regexp.MustCompile(`\d\d:\d\d:\d\d  \d+ `), "20:15:04  48100 "},
		{regexp.MustCompile(`(→ \w+)  +(<1ms|[0-9.]+m?s)`), "$1  3ms"},
		{regexp.MustCompile(`in (1h|[45]\dm)[0-9hms]+`), "in 58m12s"},
		{regexp.MustCompile(`next retry in [0-9hms]+`), "next retry in 43m52s"},
		{regexp.MustCompile(`ago  +[0-9.]+m?s`), "ago  4ms"},
		{regexp.MustCompile(`read up to \d+`), "read up to 1041"},
		{regexp.MustCompile(`since 20[0-9T:-]+Z`), "since 2026-11-24T08:00:00Z"},
	}
)

// play runs the commands of a transcript, and returns the transcript with their current output.
func (s *testCluster) play(transcript string) string {
	s.t.Helper()
	out := new(strings.Builder)
	for line := range strings.Lines(transcript) {
		command, ok := strings.CutPrefix(line, "$ drm ")
		if !ok {
			continue
		}
		var code int
		var stdout, stderr string
		wait.Until(s.t, "each holder answers drm get in time", func() bool { // on a busy machine, a second may not be enough
			code, stdout, stderr = callDRM(s.env, splitWords(command)...)
			return !strings.Contains(stderr, "LAST-MESSAGE is unknown")
		})
		output := stdout + drainLine.ReplaceAllString(stderr, "")
		output = loopback.ReplaceAllStringFunc(output, s.address)
		for _, v := range varying {
			output = v.what.ReplaceAllString(output, v.as)
		}
		output = realign(output)
		if code != exitOK {
			output += fmt.Sprintf("(exit code %d)\n", code)
		}
		out.WriteString(line + output)
	}
	return out.String()
}

// address returns a placeholder for a node's address that has the same length and looks like a separate machine.
func (s *testCluster) address(listens string) string {
	for i, n := range s.Nodes() {
		if n.Address == listens {
			return fmt.Sprintf("10.0.10.%d:7376", 21+i)
		}
	}
	if s.shop != nil && listens == s.shop.host {
		return "10.0.10.99:8080"
	}
	return listens
}

// realign reformats the tables in text after cells were replaced. A table starts with a line in capitals.
func realign(text string) string {
	blocks := strings.Split(text, "\n\n")
	for i, block := range blocks {
		if head, _, _ := strings.Cut(block, "\n"); head != strings.ToUpper(head) || !strings.Contains(head, "  ") {
			continue
		}
		var rows [][]string
		rest := ""
		for line := range strings.Lines(block) {
			row := columns.Split(strings.TrimSpace(line), -1)
			if rest != "" || len(rows) > 0 && len(row) < len(rows[0]) { // the table has ended
				rest += line
				continue
			}
			rows = append(rows, row)
		}
		blocks[i] = string(new(terminal.Grid).Format(rows, 0)) + rest
		if i < len(blocks)-1 {
			blocks[i] = strings.TrimSuffix(blocks[i], "\n")
		}
	}
	return strings.Join(blocks, "\n\n")
}

var columns = regexp.MustCompile(`  +`)

// splitWords splits a command line as a shell does, to the extent that the transcripts need.
func splitWords(line string) []string {
	var all []string
	for i, quoted := range strings.Split(strings.TrimSpace(line), "'") {
		if i%2 == 1 {
			all = append(all, quoted)
		} else {
			all = append(all, strings.Fields(quoted)...)
		}
	}
	return all
}

// The webhook tour works as documented: apply the spec that drm receive prints, publish events, and kill the delivering
// node midway. Each event arrives once.
func TestTourOfWebhooks(t *testing.T) {
	t.Parallel()
	const events = 2000
	dev := startProcess(t, newDRMCmd([]string{"TMPDIR=" + t.TempDir()}, "dev", "--etcd-listen", "127.0.0.1:0", "--listen", "127.0.0.1:0"))
	etcd, workers := "", map[string]int{}
	for line := ""; line != "Press Ctrl-C to stop the cluster."; line = dev.line(t) {
		if found := regexp.MustCompile(`^  etcd +http://(\S+)`).FindStringSubmatch(line); found != nil {
			etcd = found[1]
		}
		if found := nodePids.FindStringSubmatch(line); found != nil {
			workers[found[1]], _ = strconv.Atoi(found[2])
		}
	}
	client := etcdtest.Client(t, []string{etcd})
	receiver := startProcess(t, newDRMCmd(nil, "receive", "--listen", "127.0.0.1:0"))
	put := receiver.awaitLine(t, `^  .+ put (\S+) '(.*)'$`)
	if _, err := client.Put(t.Context(), "/drm/resources/"+put[1], put[2]); err != nil {
		t.Fatal(err)
	}
	var lines strings.Builder
	for i := range events {
		fmt.Fprintf(&lines, "%d\n", i)
	}
	var publishing sync.WaitGroup
	defer publishing.Wait()
	publishing.Go(func() {
		p := process{env: etcdEnv(etcd), stdin: strings.NewReader(lines.String()), stdout: new(strings.Builder), stderr: os.Stderr}
		if code := run(p, []string{"publish", "orders"}); code != exitOK {
			t.Errorf("publish ends with %d", code)
		}
	})
	for range events / 10 {
		receiver.awaitLine(t, `attempt 1  epoch \d+  signature good`)
	}
	answer, err := client.Get(t.Context(), "/drm/"+cluster.ClaimPath(cluster.Key{Kind: "webhook", ID: "shop"}))
	if err != nil {
		t.Fatal(err)
	}
	var claim cluster.ClaimValue
	if len(answer.Kvs) != 1 || json.Unmarshal(answer.Kvs[0].Value, &claim) != nil {
		t.Fatalf("who holds the webhook? %v", answer.Kvs)
	}
	if workers[claim.Node] == 0 {
		t.Fatalf("the banner shows no worker of the holder %q, only %v", claim.Node, workers)
	}
	if err := syscall.Kill(workers[claim.Node], syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	tally := receiver.awaitLine(t, fmt.Sprintf(`^%d events in .*`, events))[0]
	t.Log(tally)
	want := regexp.MustCompile(fmt.Sprintf(`^%[1]d events in %[1]d POSTs, each once; signatures: %[1]d good, 0 bad; \d+ under epoch \d+, \d+ under epoch \d+`, events))
	if !want.MatchString(tally) {
		t.Errorf("the receiver says %s\nwant %s", tally, want)
	}
}
