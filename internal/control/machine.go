package control

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
)

// Occupant is something on a node's machine that a drain doesn't move, and that a reboot would end. A lock or a
// schedule's process belongs to the machine if it has the node's name, which is the host name by default.
type Occupant struct {
	Type   string `json:"type"`
	Name   string `json:"name"`
	Detail string `json:"detail"`
}

// The types of an Occupant.
const (
	OccupantRun      = "run"      // a scheduled run, which may still wait for its lock
	OccupantLock     = "lock"     // a lock without a schedule
	OccupantSchedule = "schedule" // a schedule that no other node can run
	OccupantNode     = "node"     // a node with other kinds, as of drm work
	OccupantUnknown  = "unknown"  // the caller's role doesn't cover locks or schedules
)

// Key returns the name of the occupant with a prefix, such as schedule/backup.
func (o Occupant) Key() string {
	if o.Type == OccupantRun {
		return OccupantSchedule + "/" + o.Name
	}
	return o.Type + "/" + o.Name
}

// listOccupants returns the occupants of a node's machine, except for the lock with the epoch ownEpoch.
func (c *Client) listOccupants(ctx context.Context, s *cluster.Snapshot, node string, ownEpoch int64) ([]Occupant, error) {
	processes, _, err := c.listProcesses(ctx, "")
	if err != nil {
		return nil, err
	}
	occupants, err := c.listLocksOf(ctx, node, ownEpoch)
	if errors.Is(err, cluster.ErrRefused) { // a role may cover only what nodes watch
		occupants = []Occupant{{OccupantUnknown, "locks", err.Error()}}
	} else if err != nil {
		return nil, err
	}
	cordons := s.Cordons()
	isHere := func(p Process) bool { return p.Node == node && p.Error == "" }
	canTakeOver := func(p Process) bool {
		_, cordoned := cordons[p.Node]
		return p.Node != node && p.Error == "" && !cordoned
	}
	for _, name := range slices.Sorted(maps.Keys(processes)) {
		if slices.ContainsFunc(processes[name], isHere) && !slices.ContainsFunc(processes[name], canTakeOver) {
			occupants = append(occupants, Occupant{OccupantSchedule, name, "no other node can take its runs, so they still start on " + node})
		}
	}
	for _, n := range listNeighbours(s, node) {
		if n.Held > 0 || n.Cordon == nil {
			occupants = append(occupants, Occupant{OccupantNode, n.ID, "it is a separate node; run drm drain " + n.ID})
		}
	}
	return occupants, nil
}

// listLocksOf returns the scheduled runs and the locks of a node, except for the lock with the epoch ownEpoch.
func (c *Client) listLocksOf(ctx context.Context, node string, ownEpoch int64) ([]Occupant, error) {
	locks, err := c.Locks(ctx)
	if err != nil {
		return nil, err
	}
	locks = slices.DeleteFunc(locks, func(l Lock) bool { return l.Holder.Epoch == ownEpoch || !l.hasContender(node) })
	var paths []string
	for _, l := range locks {
		paths = append(paths, SchedulePath(l.Name))
	}
	schedules, err := c.readPaths(ctx, paths...)
	if err != nil {
		return nil, err
	}
	occupants := []Occupant{}
	for i, l := range locks {
		switch scheduled := !schedules[i].Deleted; {
		case scheduled && l.Holder.Node == node:
			occupants = append(occupants, Occupant{OccupantRun, l.Name, "it is running on " + node})
		case scheduled:
			occupants = append(occupants, Occupant{OccupantRun, l.Name, "a run on " + node + " waits for the lock, which " + l.Holder.Node + " holds"})
		case l.Holder.Node == node:
			occupants = append(occupants, Occupant{OccupantLock, l.Name, "a process on " + node + " holds it"})
		}
	}
	return occupants, nil
}

// listNeighbours returns the live nodes with other kinds on the machine of node. A node of drm work is named HOST-KIND
// by default. If that names no other node's machine, the kernel's boot id decides.
func listNeighbours(s *cluster.Snapshot, node string) (neighbours []cluster.NodeInfo) {
	self, _ := s.Node(node)
	for _, n := range s.Cluster().Nodes {
		if !IsLive(n) || len(n.Kinds) == 0 || slices.Equal(n.Kinds, self.Kinds) {
			continue
		}
		host, hasSuffix := strings.CutSuffix(n.ID, "-"+n.Kinds[0])
		_, isNode := s.Node(host)
		if host == node || !(hasSuffix && isNode) && n.Process.Boot != "" && n.Process.Boot == self.Process.Boot {
			neighbours = append(neighbours, n)
		}
	}
	return neighbours
}

// isMachineKnown reports whether a machine without a node of that name has a lock, a schedule or a node of drm work. A
// machine with only a crontab is known by its runs.
func (c *Client) isMachineKnown(ctx context.Context, s *cluster.Snapshot, node string) (bool, error) {
	locks, schedules, err := c.ListLocksAndSchedules(ctx)
	if err != nil && !errors.Is(err, cluster.ErrRefused) {
		return false, err
	}
	hasLock := func(l Lock) bool { return l.hasContender(node) }
	hasSchedule := func(s Schedule) bool {
		return slices.Contains(s.ListNodes(), node) || s.IsOnce() && slices.ContainsFunc(s.Runs, func(r RunReport) bool { return r.Node == node })
	}
	return slices.ContainsFunc(locks, hasLock) || slices.ContainsFunc(schedules, hasSchedule) || len(listNeighbours(s, node)) > 0, nil
}
