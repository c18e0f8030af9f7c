package main

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// drm get and drm validate report the same error for a spec that nodes cannot place.
func TestGetAndValidateReportTheSameError(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	client, env := etcdtest.Client(t, etcd.Endpoints()), etcdEnv(etcd.Endpoint)
	for id, spec := range map[string]string{
		"weight":   `{"url":"wss://a.example/","weight":"5"}`,
		"paused":   `{"url":"wss://a.example/","paused":"no"}`,
		"requires": "{\"url\":\"wss://a.example/\",\n\"requires\":{\"gpu\":1}}",
		"list":     `[{"url":"wss://a.example/"}]`,
		"unmarked": "{\x00}\x00",
		"quotes":   "{“url”: 1}",
	} {
		if _, err := client.Put(t.Context(), "/drm/resources/websocket/"+id, spec); err != nil {
			t.Fatal(err)
		}
		var out bytes.Buffer
		run(process{stdin: strings.NewReader(spec), stdout: &out, stderr: &bytes.Buffer{}}, []string{"validate", "--kind", "websocket", "-"})
		output, _, _ := strings.Cut(out.String(), "\n")
		place, problem, _ := strings.Cut(strings.TrimPrefix(output, "-:"), ": ")
		line, column, _ := strings.Cut(place, ":")
		want := "read spec: line " + line + ", column " + column + ": " + problem
		for _, args := range [][]string{{"get", "websocket/" + id}, {"get"}, {"explain", "websocket/" + id}} {
			if _, stdout, stderr := callDRM(env, args...); !strings.Contains(stdout, want) {
				t.Errorf("drm %s:\n%s%swant %s", strings.Join(args, " "), stdout, stderr, want)
			}
		}
	}
}

// YAML that was put with etcdctl is named in the error, for built-in kinds and others.
func TestGetOfYAML(t *testing.T) {
	t.Parallel()
	d := newTestCLI(t)
	for _, name := range []string{"websocket/a", "ticker/a"} {
		for _, spec := range []string{"url: wss://a.example/\n", "---\nurl: wss://a.example/\n", "# trades\ntimeout: 1s\n"} {
			d.put("resources/"+name, spec)
			d.expectRun("", exitOK, "if it is YAML, use drm put", "get", name)
		}
	}
}

// A key of one megabyte does not widen every row of the table.
func TestGetOfALongKey(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	client := etcdtest.Client(t, etcd.Endpoints())
	for _, id := range []string{"a", "b", strings.Repeat("\x1b]0;x\a", 150_000)} {
		if _, err := client.Put(t.Context(), "/drm/resources/websocket/"+id, `{"url":"wss://a.example/"}`); err != nil {
			t.Fatal(err)
		}
	}
	code, stdout, _ := callDRM(etcdEnv(etcd.Endpoint), "get")
	if code != exitOK || len(stdout) > 10_000 || !strings.Contains(stdout, control.StateMalformed) || strings.ContainsAny(stdout, "\x1b\a") {
		t.Errorf("code %d, %d bytes: %.2000q", code, len(stdout), stdout)
	}
}

// A kind is unknown if no node runs it and no resource has it. A kind that is merely unused is accepted.
func TestGetOfAnUnknownKind(t *testing.T) {
	etcd := etcdtest.Start(t)
	client := etcdtest.Client(t, etcd.Endpoints())
	put := func(path, value string) {
		t.Helper()
		if _, err := client.Put(t.Context(), "/drm/"+path, value); err != nil {
			t.Fatal(err)
		}
	}
	for _, test := range []struct {
		prepare  func()
		kind     string
		code     int
		wantText string
	}{
		{func() {}, "webhook", exitOK, "no resources found"},
		{func() {}, "webhok", exitError, "unknown kind webhok: no node runs it, and no such resources exist; did you mean webhook?"},
		{func() { put("nodes/a", `{"kinds":["ticker"],"weight":100,"planners":[2],"term":7}`) }, "webhook", exitError, "unknown kind webhook"},
		{func() {}, "tickr", exitError, "did you mean ticker?"},
		{func() {}, "nodes", exitError, "; to list the nodes, use drm nodes\n"},
		{func() {}, "node/a", exitError, "; to list the nodes, use drm nodes\n"},
		{func() {}, "resources", exitError, "; to list all resources, use drm get without an argument\n"},
		{func() { put("nodes/b", `{"kinds":["resources"],"weight":100,"planners":[2],"term":8}`) }, "resources", exitOK, "no resources found"},
		{func() { put("resources/nodes/a", `{}`) }, "nodes", exitOK, "nodes/a"},
		{func() { put("resources/webhok/a", `{}`) }, "webhok", exitOK, "webhok/a"},
	} {
		test.prepare()
		code, stdout, stderr := callDRM(etcdEnv(etcd.Endpoint), "get", test.kind)
		if code != test.code || !strings.Contains(stdout+stderr, test.wantText) {
			t.Errorf("drm get %s: code %d, want %d; want it to say %q; it said:\n%s%s", test.kind, code, test.code, test.wantText, stdout, stderr)
		}
	}
}

// drm get --watch learns of an alarm that begins after its start, and of the end.
func TestGetWatchFollowsAnAlarm(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	holder, err := drm.Open(t.Context(), drm.Options{Endpoints: etcd.Endpoints(), TTL: time.Minute, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	holder.HandleFunc("job", func(ctx context.Context, _ *drm.Resource) error { <-ctx.Done(); return nil })
	ended, signals := make(chan struct{}, 2), make(chan os.Signal, 1)
	if err := holder.Put(t.Context(), "job", "x", nil); err != nil {
		t.Fatal(err)
	}
	read, write := io.Pipe()
	go func() { _ = holder.Run(t.Context()); ended <- struct{}{} }()
	go func() {
		run(process{env: etcdEnv(etcd.Endpoint), stdout: write, stderr: io.Discard, signals: signals}, []string{"get", "job", "-w"})
		write.Close()
		ended <- struct{}{}
	}()
	t.Cleanup(func() { signals <- os.Interrupt; read.Close(); <-ended; <-ended; holder.Close() })
	defer time.AfterFunc(long.Timeout(), func() { read.Close() }).Stop()
	lines := bufio.NewScanner(read)
	awaitRow := func(state string) {
		t.Helper()
		for lines.Scan() {
			if strings.Fields(lines.Text())[1] == state {
				return
			}
		}
		t.Fatalf("drm get --watch has printed no row with the state %s", state)
	}
	awaitRow("held")
	etcd.SetAlarm(t, pb.AlarmRequest_ACTIVATE, pb.AlarmType_NOSPACE)
	awaitRow("unknown")
	if _, out, _ := callDRM(etcdEnv(etcd.Endpoint), "explain", "job/x"); !strings.Contains(out, "unknown") || !strings.Contains(out, "NOSPACE") {
		t.Errorf("drm explain prints\n%s\nwant the phase unknown, and the alarm as the reason", out)
	}
	etcd.SetAlarm(t, pb.AlarmRequest_DEACTIVATE, pb.AlarmType_NOSPACE)
	awaitRow("held")
}
