package main

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestOperatorsCommandLines(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		args     string
		code     int
		wantText string
	}{
		{"drain", exitUsage, "accepts 1 arg(s), received 0"},
		{"drain a --deadline -1s --endpoints 127.0.0.1:1", exitUsage, "--deadline is -1s"},
		{"cordon a b", exitUsage, "accepts 1 arg(s), received 2"},
		{"explain websocket", exitUsage, "expected KIND/ID"},
		{"explain a/b/c", exitUsage, `'/' is not allowed`},
		{"get websocket/", exitUsage, "invalid resource name"},
		{"rebalance", exitUsage, "--dry-run"},
		{"get -o toml", exitUsage, "one of table, text, json, yaml"},
		{"nodes --prefix /drm", exitConfig, "must end in /"},
		{"nodes --endpoints 127.0.0.1:1", exitUnreachable, "reached at 127.0.0.1:1"},
		{"nodes --env-file /nowhere", exitConfig, "read --env-file: open /nowhere"},
	} {
		code, stdout, stderr := callDRM(nil, strings.Fields(test.args)...)
		if code != test.code || !strings.Contains(stderr, test.wantText) || stdout != "" {
			t.Errorf("drm %s: code %d, want %d and %q; it said:\n%s%s", test.args, code, test.code, test.wantText, stdout, stderr)
		}
	}
}

// No command prints the control or bidirectional characters that etcd or its arguments hold.
func TestOutputIsEscaped(t *testing.T) {
	t.Parallel()
	const unsafe = "\x1b\r\x7f\u009b\u202e\u2066"
	quoted, _ := json.Marshal(unsafe)
	d := newTestCLI(t)
	d.put("resources/custom/a", `{"note":`+string(quoted)+`}`)
	d.put("cordons/"+unsafe, unsafe)
	d.put("topics/t/a", `{"data":`+string(quoted)+`}`)
	for _, line := range []string{"get", "get custom/a", "describe custom/a", "nodes", "events t", "uncordon " + unsafe, "help " + unsafe} {
		if _, stdout, stderr := callDRM(d.env, strings.Split(line, " ")...); strings.ContainsAny(stdout+stderr, unsafe) {
			t.Errorf("drm %q printed %q", line, stdout+stderr)
		}
	}
	var events []struct{ Data string }
	output := d.expectRun("", exitOK, "", "events", "t", "-o", "json")
	if err := json.Unmarshal([]byte(output), &events); err != nil || len(events) != 1 || events[0].Data != unsafe {
		t.Errorf("JSON changed its value: %q, %v", output, err)
	}
}
