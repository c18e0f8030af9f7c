//go:build linux && e2e

package integration

import (
	"encoding/json"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control/history"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/recorder"
)

// readHistory returns the entries that "drm history" prints.
func (w *world) readHistory(args ...string) (entries []history.Entry) {
	w.t.Helper()
	args = append([]string{"history", "-o", "json", "--endpoints", strings.Join(w.Client.Endpoints(), ",")}, args...)
	cmd := exec.CommandContext(w.ctx, locateDrm(), args...)
	errors := new(strings.Builder)
	cmd.Stderr = errors
	out, err := cmd.Output()
	if err == nil {
		err = json.Unmarshal(out, &entries)
	}
	if err != nil {
		w.t.Fatalf("drm %s: %v\n%s%s", strings.Join(args, " "), err, out, errors)
	}
	return entries
}

// awaitHistoryEntry waits for a history entry of the given type and node with the given number of moves, none of them
// dated before the recorder saw its connection. New holders report that time shortly after they claim.
func (w *world) awaitHistoryEntry(what, node string, moves int) (found history.Entry) {
	w.t.Helper()
	w.eventually(what+" "+node, func() (bool, string) {
		entries := w.readHistory("--since", "10m")
		at := slices.IndexFunc(entries, func(e history.Entry) bool { return e.What == what && e.Node == node })
		if at < 0 {
			return false, "nothing of the kind"
		}
		found = entries[at]
		text, _ := json.Marshal(found)
		seen := w.rec.Record()
		return found.Count == moves && !slices.ContainsFunc(found.Moves, func(m history.Move) bool {
			conns := seen.Of(strings.TrimPrefix(m.Resource, "websocket/"))
			at := slices.IndexFunc(conns, func(c recorder.Conn) bool { return c.Epoch == m.Rev })
			return m.To == "" || at >= 0 && m.At.Before(conns[at].Opened.Add(-clockTolerance))
		}), string(text)
	})
	return found
}

// clockTolerance allows for timestamps that are rounded to milliseconds.
const clockTolerance = 2 * time.Millisecond

// checkAgainstRecorder checks that each move of an entry matches a new connection under the move's epoch, and that its
// reported gap did not begin before cause.
func (w *world) checkAgainstRecorder(e history.Entry, cause time.Time) {
	w.t.Helper()
	seen := w.rec.Record()
	var reported, actual []time.Duration
	for _, m := range e.Moves {
		conns := seen.Of(strings.TrimPrefix(m.Resource, "websocket/"))
		at := slices.IndexFunc(conns, func(c recorder.Conn) bool { return c.Epoch == m.Rev })
		if at < 1 || m.Gap == nil || m.From != e.Node {
			w.t.Errorf("%s %s reports %+v; the server saw %+v", e.What, e.Node, m, conns)
			continue
		}
		gap := time.Duration(*m.Gap) * time.Millisecond
		if began := m.At.Add(-gap); began.Before(cause.Add(-clockTolerance)) {
			w.t.Errorf("%s was down from %v to %v; the cause was at %v", m.Resource, began, m.At, cause)
		}
		reported, actual = append(reported, gap), append(actual, conns[at].Opened.Sub(conns[at-1].Closed))
	}
	if len(reported) > 0 {
		w.t.Logf("%s %s (%s): down for %v at most; the server missed them for %v", e.What, e.Node, e.Why, slices.Max(reported), slices.Max(actual))
	}
}

// "drm history" reports a crash, a drain and a join, even after all nodes that observed them are gone.
func TestHistory(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newPopulatedWorld(t, 3, 30, noExpiry)
	w.awaitBalance(3, 30)

	victim := w.node(0)
	lost, killed := w.heldBy(victim.ID), time.Now()
	victim.Worker.Kill()
	w.awaitReconnect(lost, 30, killed)
	died := w.awaitHistoryEntry(history.Died, victim.ID, len(lost))
	w.checkAgainstRecorder(died, killed)
	if !strings.Contains(died.Why, "killed") {
		t.Errorf("it died since %q", died.Why)
	}

	w.awaitBalance(2, 30)
	second := w.node(1)
	moved, drained := w.heldBy(second.ID), time.Now()
	w.must(w.Put(w.ctx, cluster.CordonPath(second.ID), `{"drain":true,"reason":"new kernel"}`))
	w.awaitReconnect(moved, 30, drained)
	e := w.awaitHistoryEntry(history.Drained, second.ID, len(moved))
	w.checkAgainstRecorder(e, drained)
	if e.Why != "new kernel" {
		t.Errorf("it was drained since %q", e.Why)
	}

	w.start("n4")
	w.awaitHistoryEntry(history.Joined, "n4", 0)
	w.awaitBalance(2, 30)
	for _, n := range w.Nodes()[1:3] {
		n.Supervisor.Signal(15)
		w.expectNodeExit(n, 0)
	}
	w.awaitAllHeld(30)
	w.checkAgainstRecorder(w.awaitHistoryEntry(history.Died, victim.ID, len(lost)), killed)
	if of := w.readHistory("websocket/" + lost[0].Resource); !slices.ContainsFunc(of, func(e history.Entry) bool { return e.ID == died.ID && e.Count == 1 }) {
		t.Errorf("for %s: got %+v", lost[0].Resource, of)
	}
}
