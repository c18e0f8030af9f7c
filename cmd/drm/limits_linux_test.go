//go:build e2e

package main

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/long"
)

func nestLists(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }

// Every interface accepts a spec of the greatest size and depth, which etcd stores, and rejects the next larger one.
func TestInterfacesShareTheLimitsOfSpecs(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t)
	s.start("a --access-file=" + writeTempFile(t, "access", "anonymous read\nbackend put "+backendToken))
	library, err := drm.Open(s.ctx, drm.Options{Endpoints: s.etcd.Endpoints()})
	if err != nil {
		t.Fatal(err)
	}
	defer library.Close()
	sized := func(size int) string { return `{"a":"` + strings.Repeat("a", size-len(`{"a":""}`)) + `"}` }
	for i, c := range []struct{ spec, refusal string }{
		{sized(control.MaxSpec), ""},
		{sized(control.MaxSpec + 1), strconv.Itoa(control.MaxSpec)},
		{`{"a":` + nestLists(255) + "}", ""},
		{`{"a":` + nestLists(256) + "}", "nested 257 levels deep, and the limit is 256"},
	} {
		if len(c.spec) >= control.MaxSpec && long.Race() { // with the race detector, these take 13 s of CPU time
			continue
		}
		id := fmt.Sprintf("%0256d", i) // the longest
		check := func(through string, failed bool, output string) {
			if failed != (c.refusal != "") || !strings.Contains(output, c.refusal) {
				t.Errorf("%s of %d bytes: failed is %t with %.300q, want the refusal %q", through, len(c.spec), failed, output, c.refusal)
			}
		}
		document := writeTempFile(t, "spec.json", fmt.Sprintf(`{"kind":"applied","id":%q,"spec":%s}`, id, c.spec))
		for _, args := range [][]string{{"validate", document}, {"apply", "--wait=0", "-f", document}, {"put", "put/" + id, c.spec}} {
			code, out, errs := callDRM(s.env, args...)
			check("drm "+args[0], code != 0, out+errs)
		}
		status, body := s.callAPI("PUT", "/v1/resources/api/"+id, c.spec)
		check("PUT", status != http.StatusCreated, body)
		err := library.Sync(s.ctx, "synced", map[string]any{id: c.spec})
		check("Sync", err != nil, fmt.Sprint(err))
	}
}

// Deeply nested events and specs that are stored already can be read, with output and memory in proportion to their size.
func TestDeepDataStaysSmall(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t)
	const events = 20
	depth := long.ForRace(1000, 9000) // indented, each value would have 2 or 160 MB
	spec := `{"paused":true,"a":` + strings.Repeat(`{"pwd":"a","b":`, depth) + "1" + strings.Repeat("}", depth+1)
	stored := map[string]string{"resources/job/deep": spec, "topics/deep/deepest": nestLists(10_000)}
	for i := range events - 1 {
		stored[fmt.Sprintf("topics/deep/e%d", i)] = nestLists(depth)
	}
	if err := s.PutAll(s.ctx, stored); err != nil {
		t.Fatal(err)
	}
	s.start("a --access-file=" + writeTempFile(t, "access", "anonymous read\nbackend read,publish,put "+backendToken))
	capMemory(t, s.Nodes()[0].Worker.PID, 512<<20)

	check := func(what string, ok bool, output, want string) {
		if !ok || !strings.Contains(output, want) || len(output) > 1<<20 {
			t.Errorf("%s gives %d bytes, want success, at most 1 MiB and %.20q…: %.300s", what, len(output), want, output)
		}
	}
	deepEnd := strings.Repeat("}", depth-500)
	for path, want := range map[string]string{"/v1/events/deep": nestLists(depth), "/v1/resources/job/deep": deepEnd} {
		status, body := s.callAPI("GET", path, "")
		check("GET "+path, status == http.StatusOK, body, want)
	}
	replacement := writeTempFile(t, "spec.json", `{"kind":"job","id":"deep","spec":{"paused":true}}`)
	for command, want := range map[string]string{
		"events deep -o json": nestLists(depth), "describe job/deep": deepEnd, "describe job/deep -o json": deepEnd,
		"get job/deep -o yaml": deepEnd, "apply --dry-run --force -f " + replacement: "- a.b.b",
	} {
		code, out, errs := callDRM(s.env, strings.Fields(command)...)
		check("drm "+command, code == 0, out+errs, want)
	}
	for depth, want := range map[int]int{256: http.StatusCreated, 257: http.StatusBadRequest} {
		if status, body := s.callAPI("POST", "/v1/events/new", nestLists(depth)); status != want {
			t.Errorf("publishing %d levels: got %d %s, want %d", depth, status, body, want)
		}
	}
}

// capMemory makes the allocations of a process fail once it has mapped more than extra further bytes.
func capMemory(t *testing.T, pid int, extra uint64) {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		t.Fatal(err)
	}
	kibibytes, err := strconv.ParseUint(string(bytes.Fields(regexp.MustCompile(`VmData:.*`).Find(status))[1]), 10, 64)
	if err == nil {
		limit := kibibytes<<10 + extra
		err = unix.Prlimit(pid, unix.RLIMIT_DATA, &unix.Rlimit{Cur: limit, Max: limit}, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
}
