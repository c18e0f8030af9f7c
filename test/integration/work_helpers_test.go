//go:build linux && e2e

package integration

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/servertest"
)

const workKind = "job"

// workPrelude precedes each script. All processes of a run inherit its file lock, so the kernel detects any overlap
// with the next run. await also returns once the test's directory is deleted, which ends processes that drm has missed.
const workPrelude = `
node=$0 id=${DRM_RESOURCE#*/}
record() { echo "$node $DRM_EPOCH $*" >>"$id.events"; }
await() { until [[ -e $1 || ! -e $id.lock ]]; do sleep 0.1; done; }
idle() { record ready; await never; }
save() { echo "$1" >"$DRM_SAVE"; }
exec 9>>"$id.lock"
flock -n 9
if (($? == 1)); then echo "$id on $node, epoch $DRM_EPOCH" >>overlaps; fi
record start
source "./$id.script"
`

// workStubborn is a script with a child process. Both survive SIGTERM.
const workStubborn = `trap 'record term' TERM; (trap '' TERM; idle) & await never`

// workWorld is a cluster of drm work nodes, which run a bash script of the test's choice for each resource.
type workWorld struct {
	*world
	etcd *etcdtest.Server
	// reusesEpochs allows several runs under one epoch, as after a clean exit with --restart-always.
	reusesEpochs bool
}

// newWorkWorld returns a cluster without nodes. Unless flags override it, no lease or grace period expires, and a
// resource stays on its node when another joins.
func newWorkWorld(t *testing.T, flags ...string) *workWorld {
	t.Helper()
	servertest.FindProgram(t, "bash", "bash")
	servertest.FindProgram(t, "flock", "util-linux")
	etcd := etcdtest.Start(t)
	w := &workWorld{newWorld(t, etcd.Endpoints(), append([]string{noExpiry, "--grace=1h", "--balance=off"}, flags...)...), etcd, false}
	w.Prepare = func(_ string, cmd *exec.Cmd) { cmd.Dir, cmd.Env = w.Dir, append(cmd.Environ(), w.env...) }
	t.Cleanup(func() {
		w.Close()
		if overlaps := w.readFile("overlaps"); overlaps != "" {
			t.Errorf("these runs started beside a process of an earlier run:\n%s", overlaps)
		}
	})
	return w
}

func workKey(id string) cluster.Key { return cluster.Key{Kind: workKind, ID: id} }

// startNode starts a node that runs the scripts of addScript.
func (w *workWorld) startNode(id string, flags ...string) *fleet.Node {
	w.t.Helper()
	return w.startNodeWith(id, []string{"bash", "-c", workPrelude, id}, flags...)
}

func (w *workWorld) startNodeWith(id string, argv []string, flags ...string) *fleet.Node {
	w.t.Helper()
	n, err := w.LaunchWork(id, workKind, argv, flags...)
	w.must(err)
	w.must(n.Ready(w.ctx))
	return n
}

// addScript creates a resource whose command is script.
func (w *workWorld) addScript(id, script string) {
	w.t.Helper()
	w.writeFile(id+".script", script)
	w.putSpec(id, "{}")
}

// runScript calls addScript and waits until the script is idle on n1.
func (w *workWorld) runScript(id, script string) {
	w.t.Helper()
	w.addScript(id, script)
	w.awaitEvent(id, "n1", "ready")
}

func (w *workWorld) putSpec(id, spec string) {
	w.t.Helper()
	w.must(w.Put(w.ctx, cluster.ResourcePath(workKey(id)), spec))
}

// removeResource deletes a resource, and checks that its claim outlives its processes.
func (w *workWorld) removeResource(id string) {
	w.t.Helper()
	w.must(w.Delete(w.ctx, cluster.ResourcePath(workKey(id))))
	w.awaitDeleted(cluster.ClaimPath(workKey(id)))
	if w.hasProcesses(id) {
		w.t.Errorf("the claim of %s was released before its processes had exited", id)
	}
}

func (w *workWorld) writeFile(name, text string) {
	w.t.Helper()
	w.must(os.WriteFile(filepath.Join(w.Dir, name), []byte(text), 0o600))
}

// readFile returns a file from the commands' directory, or "" if there is none.
func (w *workWorld) readFile(name string) string {
	text, _ := os.ReadFile(filepath.Join(w.Dir, name))
	return string(text)
}

// readLines returns the complete lines of a file.
func (w *workWorld) readLines(name string) []string {
	lines := strings.Split(w.readFile(name), "\n")
	return lines[:len(lines)-1]
}

// workEvent is a call of record in a script.
type workEvent struct {
	node, text string
	epoch      int64
}

// listEvents returns the events of a resource that begin with prefix. It checks that each run has a higher epoch.
func (w *workWorld) listEvents(id, prefix string) (events []workEvent) {
	w.t.Helper()
	var highest int64
	for _, line := range w.readLines(id + ".events") {
		fields := strings.SplitN(line, " ", 3)
		epoch, err := strconv.ParseInt(fields[1], 10, 64)
		w.must(err)
		if epoch < highest || epoch == highest && fields[2] == "start" && !w.reusesEpochs {
			w.t.Fatalf("%s: event %q follows epoch %d", id, line, highest)
		}
		highest = epoch
		if strings.HasPrefix(fields[2], prefix) {
			events = append(events, workEvent{fields[0], fields[2], epoch})
		}
	}
	return events
}

// awaitEvent returns the first event of a resource on node that begins with prefix.
func (w *workWorld) awaitEvent(id, node, prefix string) workEvent {
	w.t.Helper()
	var events []workEvent
	w.eventually(fmt.Sprintf("event %q of %s on %s", prefix, id, node), func() (bool, string) {
		events = slices.DeleteFunc(w.listEvents(id, prefix), func(e workEvent) bool { return e.node != node })
		return len(events) > 0, w.readFile(id + ".events")
	})
	return events[0]
}

// awaitCount waits until at least n events of a resource begin with prefix, and returns them.
func (w *workWorld) awaitCount(id, prefix string, n int) (events []workEvent) {
	w.t.Helper()
	w.eventually(fmt.Sprintf("%d events %q of %s", n, prefix, id), func() (bool, string) {
		events = w.listEvents(id, prefix)
		return len(events) >= n, w.readFile(id + ".events")
	})
	return events
}

func (w *workWorld) checkCount(id, prefix string, want int) {
	w.t.Helper()
	if events := w.listEvents(id, prefix); len(events) != want {
		w.t.Errorf("%s has the events %v, want %d times %q", id, events, want, prefix)
	}
}

// awaitRow waits until the output of drm get for a resource contains text, which must be part of a stored status.
func (w *workWorld) awaitRow(id, text string) (row string) {
	w.t.Helper()
	// Watching etcd first is much cheaper than running drm get many times.
	w.awaitKeys("status "+text, w.Prefix+"status", func(kv map[string]string) bool { return strings.Contains(fmt.Sprint(kv), text) })
	w.eventually("drm get shows "+text, func() (bool, string) {
		row, _ = w.runDrm("get", workKey(id).String())
		return strings.Contains(row, text), row
	})
	return row
}

// awaitCursor waits until the saved cursor of a resource begins with prefix, and returns the cursor's key.
func (w *workWorld) awaitCursor(id, prefix string) string {
	w.t.Helper()
	name := w.Prefix + cluster.StatePath(workKey(id), "saved/cursor")
	w.awaitKeys("cursor "+prefix, name, func(kv map[string]string) bool { return strings.HasPrefix(kv[name], prefix) })
	return name
}

// hasProcesses reports whether a process of the resource lives. It takes the file lock for a moment, so no run may be
// about to start.
func (w *workWorld) hasProcesses(id string) bool {
	w.t.Helper()
	file, err := os.Open(filepath.Join(w.Dir, id+".lock"))
	w.must(err)
	defer file.Close()
	err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	w.must(syscall.Flock(int(file.Fd()), syscall.LOCK_UN)) // Close is not enough while another test forks
	return err != nil
}

func (w *workWorld) awaitNoProcesses(id string) {
	w.t.Helper()
	w.eventually("the end of "+id, func() (bool, string) { return !w.hasProcesses(id), w.readFile(id + ".events") })
}
