//go:build linux && e2e

package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/servertest"
)

// The examples share one cluster, so that the test waits for a frozen node's lease only once.
func TestWorkExamples(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorkWorld(t)
	w.startNode("n1")
	ids := w.addExamples()
	moveTo := func(node string, planned bool, move func(), flags ...string) {
		w.startNode(node, flags...)
		move()
		for _, id := range ids {
			w.checkCounting(id, w.awaitEvent(id, node, "start").epoch, planned)
		}
	}
	for _, id := range ids {
		w.checkCounting(id, w.awaitEvent(id, "n1", "start").epoch, true)
	}
	moveTo("n2", true, func() { w.expectDrm(0, "n1 is drained", "drain", "n1") })
	moveTo("n3", false, w.node(1).Worker.Kill, "--ttl="+ttl.String())
	moveTo("n4", false, func() { w.must(w.node(2).Freeze(w.ctx)) })
	for _, id := range ids {
		w.removeResource(id)
		w.checkCount(id, "exit 143", 2) // on n1 and n4
	}
}

func TestWorkExamplesSurviveKill(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorkWorld(t)
	w.startNode("n1")
	ids := w.addExamples()
	for _, id := range ids {
		w.checkCounting(id, w.awaitEvent(id, "n1", "start").epoch, true)
		pid, err := strconv.Atoi(strings.TrimPrefix(w.awaitEvent(id, "n1", "pid").text, "pid "))
		w.must(err)
		w.must(syscall.Kill(pid, syscall.SIGTERM))
	}
	for _, id := range ids {
		w.checkCounting(id, w.awaitCount(id, "start", 2)[1].epoch, true)
	}
}

// exampleScript runs an example with the interpreter that is its argument, and records its pid and exit code.
const exampleScript = `trap : TERM; (record pid $BASHPID; exec %q $id >>$id.out); code=$?; record exit $code; exit $code`

// addExamples creates a resource for each example whose interpreter is installed, and returns the ids.
func (w *workWorld) addExamples() (ids []string) {
	for _, example := range []struct{ file, interpreter, debianPackage string }{
		{"worker.py", "python3", "python3"}, {"worker.js", "node", "nodejs"}, {"worker.sh", "bash", "bash"},
	} {
		source, err := os.ReadFile(filepath.Join("../../examples/work", example.file))
		w.must(err)
		w.writeFile(example.file, string(source))
		var interpreter string
		w.t.Run(example.file, func(t *testing.T) {
			if lines := strings.Count(string(source), "\n"); lines > 25 {
				t.Errorf("the example has %d lines, want at most 25", lines)
			}
			interpreter = servertest.FindProgram(t, example.interpreter, example.debianPackage)
		})
		if interpreter != "" {
			w.writeFile(example.file+".script", fmt.Sprintf(exampleScript, interpreter))
			w.putSpec(example.file, `{"saved":{"n":1000}}`) // must not be taken for the cursor
			ids = append(ids, example.file)
		}
	}
	return ids
}

// checkCounting waits until the run with the given epoch has saved a number, and checks how it continues the previous
// run. After a crash it may repeat numbers, but not the first one of the previous run, which is known to be saved.
func (w *workWorld) checkCounting(id string, epoch int64, planned bool) {
	w.t.Helper()
	var previous, current []int
	w.eventually("output of "+id, func() (bool, string) {
		var last int64
		current = []int{0}
		for _, line := range w.readLines(id + ".out") {
			var e int64
			var n int
			_, err := fmt.Sscanf(line, id+" epoch=%d n=%d", &e, &n)
			if err != nil || e < last || e == last && n != current[len(current)-1]+1 {
				w.t.Fatalf("unexpected line %q in:\n%s", line, w.readFile(id+".out"))
			}
			if e > last {
				previous, current, last = current, nil, e
			}
			current = append(current, n)
		}
		return last == epoch, w.readFile(id + ".out")
	})
	first, next := current[0], previous[len(previous)-1]+1
	if first > next || first <= previous[0] || planned && first != next {
		w.t.Errorf("%s continues %v with %d (planned: %t)", id, previous, first, planned)
	}
	name := w.awaitCursor(id, "{")
	w.awaitKeys("a new cursor of "+id, name, func(kv map[string]string) bool {
		var n int
		_, err := fmt.Sscanf(kv[name], `{"n":%d}`, &n)
		return err == nil && n >= first
	})
}
