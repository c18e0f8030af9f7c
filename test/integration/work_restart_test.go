//go:build linux && e2e

package integration

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
)

func TestWorkRestartAlways(t *testing.T) {
	t.Parallel()
	w := newWorkWorld(t, "--restart-always")
	w.reusesEpochs = true
	n := w.startNode("n1")
	// The work of busy takes a second. Its cursor, which has a line break, counts the runs.
	w.addScript("busy", `read -r input; record "saved ${input##*saved\":}"; sleep 1
		printf '{"runs":\n%d}' "$(grep -c start busy.events)" >"$DRM_SAVE"`)
	w.addScript("quick", `[[ -e repaired ]] && idle; echo no queue >&2`)
	w.addScript("failing", "exit 78")

	runs := w.awaitCount("busy", "saved", 3)
	for i, run := range runs[1:] {
		if want := (workEvent{"n1", fmt.Sprintf(`saved {"runs":%d}}`, i+1), runs[0].epoch}); run != want {
			t.Fatalf("the run after a clean exit is %v, want %v", run, want)
		}
	}
	w.awaitRow("failing", "exit code 78")
	if runs := w.awaitCount("failing", "start", 2); runs[0].epoch == runs[1].epoch {
		t.Errorf("a failed run was restarted under the epoch %d, want a retry under a new one", runs[0].epoch)
	}
	if row := w.awaitRow("quick", "keeps exiting at once"); !strings.Contains(row, "troubled") || !strings.Contains(row, "no queue") {
		t.Errorf("want a troubled resource, and the last line of its command:\n%s", row)
	}
	w.writeFile("repaired", "")
	w.awaitDeleted(cluster.StatusPath(workKey("quick")))

	for id, want := range map[string]int{"busy": 0, "quick": 1} {
		w.expectDrm(0, " running ", "get", "job/"+id)
		if got := regexp.MustCompile(`(WARN|ERROR).*\b`+id+`\b`).FindAllString(n.Log(), -1); len(got) != want {
			t.Errorf("the warnings about %s are %q, want %d", id, got, want)
		}
	}
	w.removeResource("busy")
}
