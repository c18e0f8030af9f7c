package dev

import (
	"context"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/trim"
)

// lookBeside has the board know of nodes that were started beside drm dev, such as a program with a kind of its own.
// Their logs are not ours to read, so etcd tells what they hold.
func (d *dev) lookBeside() {
	rev := d.etcd.Server.KV().Rev()
	if rev == d.seen {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	others, claims, err := d.readOthers(ctx)
	if err == nil { // else the next look is soon
		d.seen = rev
		d.board.beside(others, claims)
	}
}

// readOthers returns the live nodes that are not drm dev's, and their claims.
func (d *dev) readOthers(ctx context.Context) (others []string, claims map[cluster.Key]claimOf, err error) {
	ids, err := d.control.NodeIDs(ctx)
	if err != nil || !slices.ContainsFunc(ids, func(id string) bool { return !slices.Contains(d.board.nodes, id) }) {
		return nil, nil, err
	}
	s, err := d.control.Snapshot(ctx)
	if err != nil {
		return nil, nil, err
	}
	for _, n := range control.LiveNodes(s) {
		if !slices.Contains(d.board.nodes, n.ID) {
			others = append(others, n.ID)
		}
	}
	reports, err := d.control.Resources(ctx, s, "")
	claims = map[cluster.Key]claimOf{}
	for _, r := range reports {
		if r.Claim != nil && slices.Contains(others, r.Holder) {
			claims[r.Key] = claimOf{*r.Claim, int(r.Epoch)}
		}
	}
	return others, claims, err
}

// claimOf is a claim of a node that was started beside.
type claimOf struct {
	cluster.ClaimValue
	epoch int
}

// change is how the claim came, in the word that a node's log has for it.
func (c *claimOf) change() string {
	switch {
	case c.From != "":
		return cluster.ChangeHandOff
	case c.Lost != "":
		return cluster.ChangeTakeover
	}
	return cluster.ChangeNew
}

// beside takes in which nodes are there that are not drm dev's, and all that they hold.
func (b *board) beside(others []string, claims map[cluster.Key]claimOf) {
	if !slices.Equal(others, b.others) {
		b.others = others
		b.markChanged()
	}
	for key, h := range b.holds {
		if _, held := claims[key]; !held && h.beside {
			h.beside = false
			h.from, h.node = h.node, "" // whoever has it now says so, if it is one of ours
			b.markChanged()
		}
	}
	delete(claims, trim.Key) // as in drm get
	for key, c := range claims {
		h := b.hold(key)
		if h.epoch >= c.epoch {
			continue
		}
		h.from, h.node, h.epoch, h.beside = h.node, c.Node, c.epoch, true
		h.reason, h.gap = c.change(), ""
		if c.Gap > 0 {
			h.gap = time.Duration(c.Gap).String()
		} else if c.GapUnknown {
			h.gap = "unknown"
		}
		b.markChanged()
		b.report(h)
	}
}
