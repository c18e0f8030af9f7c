package main

import (
	"encoding/json"
	"strings"
	"testing"
)

// No command prints the control or bidirectional characters that etcd or its arguments hold.
func TestOutputIsEscaped(t *testing.T) {
	t.Parallel()
	const unsafe = "\x1b\r\x7f\u009b\u202e\u2066"
	quoted, _ := json.Marshal(unsafe)
	d := newDesk(t)
	d.put("resources/custom/a", `{"note":`+string(quoted)+`}`)
	d.put("cordons/"+unsafe, unsafe)
	d.put("topics/t/a", `{"data":`+string(quoted)+`}`)
	for _, line := range []string{"get", "get custom/a", "describe custom/a", "nodes", "events t", "uncordon " + unsafe, "help " + unsafe} {
		if _, stdout, stderr := call(d.env, strings.Split(line, " ")...); strings.ContainsAny(stdout+stderr, unsafe) {
			t.Errorf("drm %q printed %q", line, stdout+stderr)
		}
	}
	var events []struct{ Data string }
	output := d.does("", exitOK, "", "events", "t", "-o", "json")
	if err := json.Unmarshal([]byte(output), &events); err != nil || len(events) != 1 || events[0].Data != unsafe {
		t.Errorf("JSON changed its value: %q, %v", output, err)
	}
}
