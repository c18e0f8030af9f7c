package diagnose

import (
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

// Troubled resources are always counted, and cause a warning only if they point to the cluster or a node.
func TestWhichFailuresAreWarnings(t *testing.T) {
	for _, test := range []struct {
		name  string
		nodes string // a word for each node: . runs, x fails, t has failed on another node too, r is a revoked account
		state Health
		want  string
	}{
		{"healthy", "... ...", OK, "6 resources held, and none is troubled"},
		{"the only account is revoked", "r", OK, "troubled: 1 of 1 held resources (1 auth_failed)"},
		{"revoked accounts on one node", "rrr.. .....", OK, "troubled: 3 of 10"},
		{"most accounts are refused", "rr. rr.", Warning, "troubled: 4 of 6"},
		{"a few failures", "xx...... x.......r", OK, "(3 sink_blocked, 1 auth_failed)"},
		{"many failures", "xx.. xx..", Warning, "troubled: 4 of 8"},
		{"nothing works", "x", Warning, "troubled: 1 of 1"},
		{"one node", "........ xxx..... x.......", Warning, "3 of 8 resources fail on node b, and 1 of 16 on the others"},
		{"where trials have ended", "........ ttt.....", OK, "troubled: 3 of 16"},
	} {
		var held resourceSet
		var nodes []cluster.NodeInfo
		for i, word := range strings.Fields(test.nodes) {
			nodes = append(nodes, cluster.NodeInfo{ID: string(rune('a' + i))})
			for _, letter := range word {
				r := &control.Resource{Phase: control.Troubled, SpecRev: 1, Status: &control.Status{}}
				r.Holder, r.State = nodes[i].ID, "sink_blocked"
				switch letter {
				case '.':
					r.Phase = control.Running
				case 'r':
					r.State = "auth_failed"
				case 't':
					r.Status.Tried = []string{"a", "b"}
				}
				held = append(held, r)
			}
		}
		var d doctor
		d.checkTroubled(held, nodes)
		if f := d.findings[0]; f.State != test.state || !strings.Contains(f.Message, test.want) {
			t.Errorf("%s: the finding is %s: %s; want %s: %s", test.name, f.State, f.Message, test.state, test.want)
		}
	}
}
