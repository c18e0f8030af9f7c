package control

import (
	"fmt"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

func TestPhasesDuringAnAlarm(t *testing.T) {
	c := New(Config{StoreError: func() error { return fmt.Errorf("%w: NOSPACE: no space", lease.ErrAlarm) }})
	key := cluster.Key{Kind: "job", ID: "x"}
	for _, test := range []struct {
		name, state, err string
		stored           string // the state in the status, if there is one
		phase            Phase
		reason           string
	}{
		{"another node's", StateHeld, "", "", Unknown, "NOSPACE"},
		{"another node's, which has failed before", StateHeld, "", "failed", Unknown, "last recorded: old"},
		{"another node's, quarantined", StateHeld, "", stateQuarantined, Troubled, "old"},
		{"another node's, done", StateHeld, "", stateDone, Done, ""},
		{"own, healthy", "connected", "", "", Running, ""},
		{"own, recovered", "connected", "", "failed", Running, ""},
		{"own, failing", "failed", "new", "", Troubled, "new"},
		{"own, done", stateDone, "", "", Done, ""},
		{"own, waiting for a new epoch", StateStarting, "", "", Unknown, "unable to start"},
	} {
		records := newRecords()
		if test.stored != "" {
			records.statuses[key] = newStatus(cluster.Status{Node: "a", State: test.stored, Error: "old", SpecRev: 1})
		}
		r := c.Report(cluster.ResourceInfo{Key: key, SpecRev: 1, Holder: "a", Epoch: 2, State: test.state, Error: test.err}, records)
		if r.Phase != test.phase || !strings.Contains(r.Reason(), test.reason) || r.Phase == Running && r.Reason() != "" {
			t.Errorf("%s: got %s with the reason %q, want %s with %q", test.name, r.Phase, r.Reason(), test.phase, test.reason)
		}
	}
}
