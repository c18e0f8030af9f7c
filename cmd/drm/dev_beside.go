package main

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources/trim"
)

// lookBeside has the board know of nodes that were started beside drm dev, such as a program with a kind of its own.
// Their logs are not ours to read, so etcd tells what they hold.
func (d *dev) lookBeside() {
	rev := d.etcd.Server.KV().Rev()
	if rev == d.seen {
		return
	}
	var others []string
	claims := map[cluster.Key]claimOf{}
	err := d.read("nodes/", func(id string, value []byte, _ int64) {
		var node cluster.Node
		if json.Unmarshal(value, &node) == nil && node.Over == nil && !slices.Contains(d.board.nodes, id) {
			others = append(others, id)
		}
	})
	if err == nil && len(others)+len(d.board.others) > 0 {
		err = d.read("claims/", func(path string, value []byte, rev int64) {
			c := claimOf{epoch: int(rev)}
			kind, id, _ := strings.Cut(path, "/")
			if json.Unmarshal(value, &c.ClaimValue) == nil && slices.Contains(others, c.Node) {
				claims[cluster.Key{Kind: kind, ID: id}] = c
			}
		})
	}
	if err == nil { // else the next look is soon
		d.seen = rev
		d.board.beside(others, claims)
	}
}

// read reads the cluster's keys below a path from the etcd in this process.
func (d *dev) read(below string, each func(path string, value []byte, rev int64)) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	prefix := "/drm/" + below
	end := prefix[:len(prefix)-1] + "0" // what comes after the slash
	found, err := d.etcd.Server.Range(ctx, &pb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte(end)})
	if err != nil {
		return err
	}
	for _, kv := range found.Kvs {
		each(strings.TrimPrefix(string(kv.Key), prefix), kv.Value, kv.ModRevision)
	}
	return nil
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
