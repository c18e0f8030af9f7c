//go:build linux && e2e

package integration

import (
	"bufio"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// Standard output and standard error share one pipe, which nobody reads until the commands have filled it.
func TestWorkPrefixesWholeLines(t *testing.T) {
	t.Parallel()
	w := newWorkWorld(t, "--prefix-output")
	reader, writer, err := os.Pipe()
	w.must(err)
	defer reader.Close()
	defer writer.Close()
	w.Prepare = func(_ string, cmd *exec.Cmd) { cmd.Dir, cmd.Stdout, cmd.Stderr = w.Dir, writer, writer }
	_, err = w.LaunchWork("n1", workKind, []string{"bash", "-c", workPrelude, "n1"})
	w.must(err)
	const length, lines = 100_000, 5
	want := map[string]int{}
	for _, id := range []string{"a", "b", "c"} {
		w.addScript(id, fmt.Sprintf(`emit() { head -c %d /dev/zero | tr '\0' $id; record emitted; echo; }
			for i in {1..%d}; do emit >&2; done & for i in {1..%[2]d}; do emit; done; printf last`, length, lines))
		want["job/"+id+": "+strings.Repeat(id, length)], want["job/"+id+": last"] = 2*lines, 1
	}
	for _, id := range []string{"a", "b", "c"} {
		w.awaitCount(id, "emitted", 2)
	}
	w.must(reader.SetReadDeadline(time.Now().Add(waitTimeout)))
	scanner := bufio.NewScanner(reader)
	scanner.Buffer(nil, 10*length)
	for len(want) > 0 && scanner.Scan() {
		line := scanner.Text()
		if want[line] == 0 && (len(line) > 2000 || !strings.Contains(line, "level=")) {
			t.Fatalf("got a line of %d bytes that begins with %.40q, want a command's line or drm's log", len(line), line)
		}
		want[line]--
		maps.DeleteFunc(want, func(_ string, missing int) bool { return missing <= 0 })
	}
	if len(want) > 0 {
		t.Errorf("%d kinds of lines are missing: %v", len(want), scanner.Err())
	}
}
