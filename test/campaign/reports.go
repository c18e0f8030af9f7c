//go:build linux

package campaign

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/testing/fleet"
)

// reportDelay is how long a report may contradict the truth, as while a change is on its way to a node.
const reportDelay = slack + pollSilence

// checkReports compares all interfaces with the truth, and records a violation for each that still differs after
// reportDelay. An interface may say that it doesn't know only while etcd is full or has no quorum.
func (c *campaign) checkReports(when string) {
	c.steerWebPage(nil)
	began := time.Now()
	comparisons := map[string]func(*truth) error{
		"drm get": c.compareGet, "drm nodes": c.compareNodes, "drm history": c.compareHistoryCommand,
		"/v1/history": c.compareHistories, "/v1/board": c.compareBoards, "the metrics": c.compareMetrics, "the open page": c.compareWebPage,
	}
	for _, name := range slices.Sorted(maps.Keys(comparisons)) {
		var t *truth
		var err error
		c.awaitCondition(c.scaleLimit(reportDelay), func() bool {
			if !c.etcdFull && !c.lacksQuorum() {
				c.restartLastNodes()
			}
			if t = c.readTruth(); t.isUnsteady() {
				return true
			}
			err = comparisons[name](t)
			return err == nil
		})
		if t.isUnsteady() {
			c.logf("SLOW DISKS HAVE FENCED A NODE, so the reports are compared only once the disks are fast")
			return
		}
		if err != nil {
			c.addViolation(checkTruth, fmt.Errorf("%s, %s: %w", name, when, err))
		}
	}
	c.logf("compared the reports in %v", time.Since(began).Round(10*time.Millisecond))
}

// problems collects the differences between a report and the truth.
type problems []error

func (p *problems) addf(format string, args ...any) { *p = append(*p, fmt.Errorf(format, args...)) }

// err returns the first five problems, or nil.
func (p *problems) err() error {
	*p = slices.DeleteFunc(*p, func(err error) bool { return err == nil })
	if len(*p) > 5 {
		return fmt.Errorf("%w\nand %d more", errors.Join((*p)[:5]...), len(*p)-5)
	}
	return errors.Join(*p...)
}

// readCommand runs a drm command against the members that are up, and returns its output.
func (c *campaign) readCommand(args ...string) ([]byte, error) {
	var endpoints []string
	for i, m := range c.etcd.Members {
		if !c.memberDown[i] {
			endpoints = append(endpoints, m.Endpoint)
		}
	}
	ctx, cancel := context.WithTimeout(c.ctx, retryTimeout) // drm nodes makes dozens of reads, and etcd may be slow
	defer cancel()
	cmd := exec.CommandContext(ctx, c.program, append(args, "--endpoints="+strings.Join(endpoints, ","))...)
	var stderr bytes.Buffer
	cmd.Env, cmd.Stderr = []string{"GORACE=atexit_sleep_ms=0"}, &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("drm %s: %w: %s", strings.Join(args, " "), err, &stderr)
	}
	return out, nil
}

// decodeCommand runs a drm command with JSON output, and decodes that.
func (c *campaign) decodeCommand(into any, args ...string) error {
	out, err := c.readCommand(append(args, "-o", "json")...)
	if err != nil {
		return err
	}
	return json.Unmarshal(out, into)
}

// compareEachNode calls compare for each live node, and returns the first error.
func compareEachNode(t *truth, compare func(*fleet.Node) error) error {
	for _, n := range t.live {
		if err := compare(n); err != nil {
			return fmt.Errorf("on %s: %w", n.ID, err)
		}
	}
	return nil
}

// reportedResource is what an interface says about a resource. It has either Resource, or Kind and ID.
type reportedResource struct{ Resource, Kind, ID, Holder, Phase string }

// compareResources checks that exactly the resources that work are reported as running, on the right nodes.
func (t *truth) compareResources(reports []reportedResource) error {
	byName := map[string]reportedResource{}
	for _, r := range reports {
		byName[cmp.Or(r.Resource, r.Kind+"/"+r.ID)] = r
	}
	var p problems
	for _, name := range slices.Sorted(maps.Keys(t.runners)) {
		switch r, runner := byName[name], t.runners[name]; {
		case r.Phase == "":
			p.addf("%s is missing", name)
		case r.Phase == "running" && r.Holder == runner && runner != "":
		case r.Phase == "running":
			p.addf("%s is reported as running on %q, but it runs on %s", name, r.Holder, cmp.Or(runner, "no node"))
		case t.full || t.down, r.Phase == "troubled" && r.Holder == runner && t.mayBeTroubled(name):
		case runner != "" || r.Phase == "unknown":
			p.addf("%s is reported as %s, but it runs on %s", name, r.Phase, cmp.Or(runner, "no node"))
		case r.Holder != "" && t.dead[r.Holder].rev != 0:
			p.addf("%s is reported as held by %s, which is dead", name, r.Holder)
		}
	}
	return p.err()
}

// compareGet checks drm get. Like the other commands, it needs etcd, and fails without a quorum.
func (c *campaign) compareGet(t *truth) error {
	if t.down {
		return nil
	}
	var reports []reportedResource
	if err := c.decodeCommand(&reports, "get"); err != nil {
		return err
	}
	return t.compareResources(reports)
}

// compareBoards checks /v1/board on each live node.
func (c *campaign) compareBoards(t *truth) error {
	return compareEachNode(t, func(n *fleet.Node) error {
		var board struct {
			Resources []reportedResource
			Stale     *struct{}
			Alarm     string
		}
		if err := n.Get(c.ctx, "/v1/board", &board); err != nil {
			return err
		}
		return errors.Join(t.compareResources(board.Resources), t.compareEtcd(board.Stale != nil, board.Alarm != ""))
	})
}

// compareEtcd checks what an interface says about etcd.
func (t *truth) compareEtcd(down, full bool) error {
	if down != t.down || full != t.full {
		return fmt.Errorf("it reports an outage of etcd: %v, and an alarm: %v; want %v and %v", down, full, t.down, t.full)
	}
	return nil
}

// reportedNode is what an interface says about a node.
type reportedNode struct {
	ID, State string
	Held      int
	Down      *struct {
		Held, Nowhere, Removed int
		With                   map[string]int
		Unknown                bool
	}
}

// compareNodeStates checks that exactly the live nodes are reported as such, with the number of their resources. The
// claims of removed resources, which remain while etcd is full, may count or not.
func (t *truth) compareNodeStates(reports []reportedNode) error {
	var p problems
	var got, want []string
	for _, n := range reports {
		if n.State == "gone" || n.State == "down" {
			continue
		}
		got = append(got, n.ID)
		claims, removed := 0, 0
		for resource, changes := range t.claims {
			if changes[len(changes)-1].node == n.ID {
				claims++
				removed += strings.Count(resource, churnPrefix)
			}
		}
		if n.Held > claims || n.Held < claims-removed {
			p.addf("%s is reported with %d resources, but it has %d", n.ID, n.Held, claims)
		}
	}
	for _, n := range t.live {
		want = append(want, n.ID)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		p.addf("the live nodes are reported as %v, want %v", got, want)
	}
	return p.err()
}

// compareNodes checks drm nodes, which must say what each dead node held and where that is now.
func (c *campaign) compareNodes(t *truth) error {
	if t.down {
		return nil
	}
	var reports []reportedNode
	if err := c.decodeCommand(&reports, "nodes"); err != nil {
		return err
	}
	p := problems{t.compareNodeStates(reports)}
	for id, end := range t.dead {
		i := slices.IndexFunc(reports, func(n reportedNode) bool { return n.ID == id && n.Down != nil })
		switch {
		case end.graceful && i >= 0:
			p.addf("%s is reported as down, but it has shut down gracefully", id)
		case end.graceful, end.rev == 0, t.isForgotten(end) && (i < 0 || reports[i].Down.Unknown):
		case i < 0:
			p.addf("%s has died, and is not reported as down", id)
		default:
			with := map[string]int{}
			for _, resource := range end.held {
				if holder := t.claims[resource][len(t.claims[resource])-1].node; holder != "" && holder != id {
					with[holder]++
				}
			}
			if got := reports[i].Down; got.Held != len(end.held) || !maps.Equal(got.With, with) {
				p.addf("%s is reported as %+v, but it held %d resources, which are now on %v", id, *got, len(end.held), with)
			}
		}
	}
	return p.err()
}

// compareMetrics checks the metrics of each live node.
func (c *campaign) compareMetrics(t *truth) error {
	return compareEachNode(t, func(n *fleet.Node) error {
		series, err := n.Metrics(c.ctx)
		if err != nil {
			return err
		}
		sum := func(prefix string) (total int) {
			for name, value := range series {
				if strings.HasPrefix(name, prefix) {
					total += int(math.Ceil(value))
				}
			}
			return total
		}
		p := problems{t.compareEtcd(sum("drm_view_stale_seconds") > 0, sum("drm_etcd_alarm{") > 0)}
		if got, want := sum(`drm_resources{kind="websocket",state="connected"`), t.countRunning("websocket", n.ID); got != want {
			p.addf("it counts %d connected websockets, want %d", got, want)
		}
		held, troubled := sum(`drm_resources{kind="http_poll"`), sum(`drm_troubled_resources{kind="http_poll"`)
		if want := t.countRunning("http_poll", n.ID); held-troubled > want || held < want {
			p.addf("it counts %d polls, of which %d are troubled; but %d work", held, troubled, want)
		}
		nodes, unowned := sum("drm_cluster_nodes{"), sum("drm_cluster_resources_unowned{")
		wantNodes, wantUnowned := len(t.live), t.countRunning("websocket", "")+t.countRunning("http_poll", "")
		if t.down {
			wantNodes, wantUnowned = 0, 0 // the series must be absent
		}
		if nodes != wantNodes || unowned != wantUnowned && !t.full {
			p.addf("it counts %d nodes and %d resources without a holder, want %d and %d", nodes, unowned, wantNodes, wantUnowned)
		}
		return p.err()
	})
}
