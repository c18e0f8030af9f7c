//go:build linux && e2e

package integration

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
)

func TestWorkInputAndNewSpec(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorkWorld(t)
	w.startNode("n1")
	// The second save follows the first too closely to be written before the command exits.
	w.runScript("a", `record "input $(cat)"; trap 'save "{}"; sleep 0.02; save "{\"n\": 2}"; exit' TERM; idle`)
	w.putSpec("a", "{\n \"n\": 9223372036854775809, \"text\": \"<ä>\"\n}")
	w.awaitCount("a", "ready", 2)
	w.expectDrm(0, "", "delete", "job/a")
	w.awaitDeleted(cluster.ClaimPath(workKey("a")))
	w.putSpec("a", "{}")
	inputs := w.awaitCount("a", "input", 3)
	for i, rest := range []string{`{},"saved":null`, `{"n":9223372036854775809,"text":"<ä>"},"saved":{"n":2}`, `{},"saved":null`} {
		if want := fmt.Sprintf(`input {"id":"a","epoch":"%d","spec":%s}`, inputs[i].epoch, rest); inputs[i].text != want {
			t.Errorf("run %d got\n%s, want\n%s", i+1, inputs[i].text, want)
		}
	}
	claims, err := w.Claims(w.ctx)
	w.must(err)
	if want := claims[workKey("a")].Epoch; inputs[2].epoch != want {
		t.Errorf("DRM_EPOCH is %d, want the claim's epoch %d", inputs[2].epoch, want)
	}
}

func TestWorkSpecIsData(t *testing.T) {
	t.Parallel()
	w := newWorkWorld(t)
	env := []string{"PATH=" + os.Getenv("PATH"), "GORACE=atexit_sleep_ms=0", "OWN=two words"}
	stdout, err := os.Create(filepath.Join(w.Dir, "stdout"))
	w.must(err)
	defer stdout.Close()
	w.Prepare = func(_ string, cmd *exec.Cmd) { cmd.Dir, cmd.Env, cmd.Stdout = w.Dir, env, stdout }
	script := `cat /proc/$$/cmdline >argv; cat /proc/$$/environ >env; cat >input; echo to stdout; echo to stderr >&2`
	argv := []string{"bash", "-c", script, "", "$DRM_RESOURCE", "{{.id}}", "--ttl=1s", "--", "a b"}
	n := w.startNodeWith("n1", argv)
	const spec = `{"command":["false"],"args":["x"],"env":{"OWN":"spec"},"OWN":"spec","dir":"..","text":"$(exit 1)"}`
	w.putSpec("-x", spec)
	w.awaitRow("-x", "done")

	if got, want := w.readFile("argv"), strings.Join(argv, "\x00")+"\x00"; got != want {
		t.Errorf("the command line is %q, want %q", got, want)
	}
	got := slices.DeleteFunc(strings.Split(w.readFile("env"), "\x00"), func(entry string) bool {
		return entry == "" || strings.HasPrefix(entry, "DRM_EPOCH=") || strings.HasPrefix(entry, "DRM_SAVE=")
	})
	if want := append(env, "DRM_RESOURCE=job/-x"); !slices.Equal(got, want) {
		t.Errorf("the environment is %q, want %q", got, want)
	}
	if input := w.readFile("input"); !strings.Contains(input, spec) {
		t.Errorf("the input lacks the spec: %s", input)
	}
	if got := w.readFile("stdout"); got != "to stdout\n" {
		t.Errorf("drm's standard output is %q, want only the command's", got)
	}
	w.eventually("the command's standard error", func() (bool, string) { return strings.Contains(n.Log(), "to stderr\n"), n.Tail() })
}

func TestWorkExitCodes(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorkWorld(t)
	w.startNode("n1")
	began := time.Now()
	w.addScript("zero", `save '{"n":1}'`)
	w.addScript("config", `printf 'first\nkey a1b2c3d4e5f6g7h8i9 refused by db://me:hunter2@host\n\n' >&2; exit 78`)
	w.addScript("loop", `printf 'no newline' >&2; exit 3`)
	w.addScript("killed", `kill -KILL $$`)
	w.addScript("rename", `echo {} >$DRM_SAVE.tmp`)
	w.runScript("healthy", "idle")

	w.awaitCount("loop", "start", 2)
	w.awaitCount("killed", "start", 2)
	if row := w.awaitRow("loop", "no newline"); !strings.Contains(row, "exit code 3: no newline") {
		t.Errorf("want the exit code and the last line:\n%s", row)
	}
	w.awaitRow("killed", "signal 9")
	w.awaitRow("rename", "$DRM_SAVE.tmp: No such file")
	w.awaitRow("zero", "done")
	w.awaitCursor("zero", `{"n":1}`)
	if row := w.awaitRow("config", "quarantined"); !strings.Contains(row, "exit code 78: key xxxxx refused") || strings.Contains(row, "hunter2") {
		t.Errorf("want the exit code and the masked last line:\n%s", row)
	}
	for _, id := range []string{"zero", "config"} {
		w.checkCount(id, "start", 1)
		w.putSpec(id, `{"version":2}`)
		w.awaitCount(id, "start", 2)
	}
	w.checkCount("healthy", "start", 1)
	if runs, elapsed := len(w.listEvents("loop", "start")), time.Since(began); runs > 5+int(elapsed.Seconds()) {
		t.Errorf("a failing command ran %d times in %v", runs, elapsed)
	}
}

func TestWorkMissingCommand(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorkWorld(t, "--balance=on")
	w.startNodeWith("n1", []string{"./missing"})
	w.addScript("a", "idle")
	w.awaitRow("a", "run ./missing: no such file")
	w.startNode("n2")
	w.awaitEvent("a", "n2", "ready")
}

func TestWorkBadCommandsBlockNoOthers(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorkWorld(t)
	w.startNode("n1")
	w.runScript("healthy", `save "{\"epoch\":$DRM_EPOCH}"; idle`)
	w.runScript("stubborn", workStubborn)
	w.putSpec("stubborn", `{"version":2}`)
	w.writeFile("unread.script", "idle")
	w.putSpec("unread", `{"text":"`+strings.Repeat("a", 200_000)+`"}`) // more than a pipe holds
	cases := map[string]struct{ script, row string }{
		"garbage":   {`save '{"n":1}'; exec yes >$DRM_SAVE`, "$DRM_SAVE: a value is not an object"},
		"array":     {`save '[1]'; idle`, "$DRM_SAVE: a value is not an object"},
		"truncated": {`save '{"n":'`, "$DRM_SAVE: unexpected EOF"},
		"endless":   {`exec >$DRM_SAVE; printf '{"a":"'; exec tr '\0' a </dev/zero`, "larger than 1 MiB"},
	}
	for id, c := range cases {
		w.addScript(id, c.script)
	}
	for id, c := range cases {
		w.awaitRow(id, c.row)
	}
	w.awaitCursor("garbage", `{"n":1}`)
	w.awaitRow("stubborn", "stopping")
	w.awaitEvent("unread", "n1", "ready")
	w.addScript("flood", `exec yes '{"n":1}{"n":2}' >$DRM_SAVE`)
	w.awaitCursor("flood", `{"n":`)
	w.awaitRow("flood", "writes to $DRM_SAVE faster than drm reads")
	w.expectDrm(0, "throttled", "get", "job/flood")

	w.checkCount("healthy", "start", 1)
	w.putSpec("healthy", `{"version":2}`)
	w.awaitCursor("healthy", fmt.Sprintf(`{"epoch":%d}`, w.awaitCount("healthy", "ready", 2)[1].epoch))
	w.removeResource("flood")
	w.removeResource("unread")
	w.checkCount("stubborn", "start", 1)
}

func TestWorkReportsASuspendedCommand(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorkWorld(t)
	w.startNode("n1")
	w.addScript("prompt", `kill -TTIN $$; idle`)
	w.addScript("a", `record pid $$; kill -STOP $$; idle`)
	w.awaitRow("prompt", "waits for the terminal")
	pid, err := strconv.Atoi(strings.TrimPrefix(w.awaitEvent("a", "n1", "pid").text, "pid "))
	w.must(err)
	w.awaitRow("a", fmt.Sprintf("kill -CONT -%d", pid))
	w.expectDrm(0, "suspended", "get", "job/a")

	w.must(syscall.Kill(-pid, syscall.SIGCONT))
	w.awaitDeleted(cluster.StatusPath(workKey("a")))
	w.checkCount("a", "start", 1)
	w.removeResource("prompt")
}

func TestWorkSavesTheNewestCursor(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorkWorld(t)
	w.startNode("n1")
	began := time.Now()
	// The writer is a descendant, and each of its objects spans several lines.
	w.runScript("a", `bash -c 'printf "{\n\"n\": %d\n}" {1..20000} >$DRM_SAVE'; idle`)
	response, err := w.Client.Get(w.ctx, w.awaitCursor("a", `{"n":20000}`))
	w.must(err)
	if writes, elapsed := response.Kvs[0].Version, time.Since(began); writes > 1+int64(10*elapsed.Seconds()) {
		t.Errorf("%d writes to etcd in %v, want at most 10 a second", writes, elapsed)
	}
}

// Both commands fail once, and then run. Only the one that saves a cursor has shown that it works.
func TestWorkRecoversWithACursor(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorkWorld(t)
	w.startNode("n1")
	for _, script := range [][2]string{{"quiet", "idle"}, {"saving", `save '{"n":1}'; idle`}} {
		marker := filepath.Join(t.TempDir(), "failed")
		w.addScript(script[0], fmt.Sprintf(`if [ ! -e %q ]; then touch %[1]q; exit 3; fi; %s`, marker, script[1]))
		w.awaitRow(script[0], "exit code 3")
		w.awaitCount(script[0], "start", 2)
	}
	w.awaitDeleted(cluster.StatusPath(workKey("saving")))
	w.expectDrm(0, "troubled", "get", "job/quiet")
}

func TestWorkDefaults(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorkWorld(t)
	host, err := os.Hostname()
	w.must(err)
	id := host + "-" + workKind
	w.Prepare = func(_ string, cmd *exec.Cmd) {
		cmd.Args = slices.DeleteFunc(cmd.Args, func(arg string) bool { return arg == "--node="+id })
	}
	n := w.startNode(id)
	w.expectDrm(0, " 0 of 500 ", "nodes")
	if w.hasListener(n) || n.Address != "" {
		t.Errorf("a node without --listen has a port; its address is %q", n.Address)
	}
	n = w.startNode("n2", "--listen=127.0.0.1:0", "--capacity=7")
	w.eventually("a port with --listen", func() (bool, string) { return w.hasListener(n), "none" })
	w.expectDrm(0, " 0 of 7 ", "nodes")
}

// hasListener reports whether the supervisor or the worker of n has a listening TCP socket.
func (w *workWorld) hasListener(n *fleet.Node) bool {
	for _, p := range []*fleet.Process{n.Supervisor, n.Worker} {
		descriptors, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.PID))
		w.must(err)
		targets := map[string]bool{}
		for _, name := range descriptors {
			target, _ := os.Readlink(name) // it may be closed by now
			targets[target] = true
		}
		v4, _ := os.ReadFile("/proc/net/tcp")
		v6, _ := os.ReadFile("/proc/net/tcp6")
		for line := range strings.Lines(string(v4) + string(v6)) {
			const state, inode, listening = 3, 9, "0A"
			if fields := strings.Fields(line); fields[state] == listening && targets["socket:["+fields[inode]+"]"] {
				return true
			}
		}
	}
	return false
}

func TestWorkOperatorCommands(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorkWorld(t)
	first := w.startNode("n1")
	w.runScript("a", "idle")
	w.expectDrm(2, "built in", "work", "trim", "--", "true")
	w.expectDrm(1, "--listen", "history")
	second := w.startNode("n2", "--listen=127.0.0.1:0")
	for text, args := range map[string][]string{"1 node without an HTTP port": {"doctor"}, "SPEC": {"describe", "job/a"}} {
		if output, _ := w.runDrm(args...); !strings.Contains(output, text) || strings.Contains(output, "no HTTP address") {
			t.Errorf("drm %s, with a node that has no port:\n%s", args[0], output)
		}
	}
	first.Supervisor.Signal(syscall.SIGTERM)
	w.expectNodeExit(first, 0)
	w.awaitEvent("a", "n2", "ready")
	w.eventually("the move in the API and the history", func() (bool, string) {
		var info struct{ Holder, Phase string }
		w.must(second.Get(w.ctx, "/v1/resources/job/a", &info))
		entries, err := json.Marshal(w.readHistory("--since=10m"))
		w.must(err)
		return info.Holder == "n2" && info.Phase == "running" && strings.Contains(string(entries), `"to":"n2"`), fmt.Sprint(info, string(entries))
	})
	w.expectDrm(0, "restarted", "restart", "job/a")
	w.awaitCount("a", "ready", 3)
	w.expectDrm(0, "paused", "pause", "job/a")
	w.awaitNoProcesses("a")
	w.expectDrm(0, "resumed", "resume", "job/a")
	w.awaitCount("a", "ready", 4)
}

func TestWorkRunsAFinishedResourceAgain(t *testing.T) {
	t.Parallel()
	w := newWorkWorld(t)
	n := w.startNode("n1", "--listen=127.0.0.1:0")
	w.addScript("a", `record "input $(cat)"; save "{\"epoch\":$DRM_EPOCH}"`)
	post := func(action string) {
		if status, answer := w.post(n, "/v1/resources/job/a/"+action, ""); status != http.StatusOK {
			t.Fatalf("%s: got status %d and %s, want 200", action, status, answer)
		}
	}
	for i, rerun := range []func(){
		func() { w.expectDrm(0, "it was done", "retry", "job/a") },
		func() { w.expectDrm(0, "restarted", "restart", "job/a") },
		func() { post("retry") },
		func() { post("restart") },
	} {
		w.awaitRow("a", "done")
		w.expectDrm(0, "no failed resources", "retry", "--all")
		w.checkCount("a", "start", i+1)
		rerun()
		inputs := w.awaitCount("a", "input", i+2)
		if got, want := inputs[i+1].text, fmt.Sprintf(`"saved":{"epoch":%d}}`, inputs[i].epoch); !strings.HasSuffix(got, want) {
			t.Errorf("run %d got %s, want %s", i+2, got, want)
		}
	}
}

// Only a node whose runs begin as "starting" publishes when their gaps have ended.
func TestWorkRecordsWhenItsProcessHasStarted(t *testing.T) {
	t.Parallel()
	w := newWorkWorld(t)
	w.startNode("n1")
	w.runScript("a", "idle")
	w.startNode("n2")
	w.expectDrm(0, "n1 is drained", "drain", "n1")
	w.awaitEvent("a", "n2", "ready")
	path := w.Prefix + cluster.RunsPath("n2")
	w.awaitKeys("the gap of job/a", path, func(kv map[string]string) bool { return strings.Contains(kv[path], "job/a") })
	w.awaitDeleted(control.ReportRoot + "job/a")
	if row, _ := w.runDrm("get", "job/a"); !strings.Contains(row, " held ") || !strings.Contains(row, " running ") {
		t.Errorf("want a held and running resource:\n%s", row)
	}
}
