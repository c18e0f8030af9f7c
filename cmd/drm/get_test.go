package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/test/etcdtest"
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
		{func() { put("nodes/a", `{"kinds":["ticker"],"weight":100,"planners":[1],"term":7}`) }, "webhook", exitError, "unknown kind webhook"},
		{func() {}, "tickr", exitError, "did you mean ticker?"},
		{func() { put("resources/webhok/a", `{}`) }, "webhok", exitOK, "webhok/a"},
	} {
		test.prepare()
		code, stdout, stderr := callDRM(etcdEnv(etcd.Endpoint), "get", test.kind)
		if code != test.code || !strings.Contains(stdout+stderr, test.wantText) {
			t.Errorf("drm get %s: code %d, want %d; want it to say %q; it said:\n%s%s", test.kind, code, test.code, test.wantText, stdout, stderr)
		}
	}
}
