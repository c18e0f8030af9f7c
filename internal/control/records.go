package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

const (
	specRoot  = "resources/"
	claimRoot = "claims/"
	stateRoot = "state/"
)

// Status is what a holder has recorded about a resource's trouble. Its revisions are strings in JSON.
type Status struct {
	cluster.Status
	Epoch   int64 `json:"epoch,string"`
	SpecRev int64 `json:"spec_revision,omitempty,string"`
}

func newStatus(s cluster.Status) *Status { return &Status{s, s.Epoch, s.SpecRev} }

// Records are the keys that holders write about their resources, decoded.
type Records struct {
	claims   map[cluster.Key]claim
	statuses map[cluster.Key]*Status
	reports  map[cluster.Key]report
}

type claim struct {
	cluster.ClaimValue
	epoch int64
}

func newRecords() *Records {
	return &Records{map[cluster.Key]claim{}, map[cluster.Key]*Status{}, map[cluster.Key]report{}}
}

// add decodes one record. A value that can't be decoded was written by hand, and is ignored.
func (w *Records) add(r cluster.Record) {
	if r.Deleted {
		return
	}
	switch root, key := splitPath(r.Path); root {
	case claimRoot:
		if c := (claim{epoch: r.Rev}); json.Unmarshal(r.Value, &c.ClaimValue) == nil {
			w.claims[key] = c
		}
	case cluster.StatusRoot:
		var s cluster.Status
		if json.Unmarshal(r.Value, &s) == nil {
			w.statuses[key] = newStatus(s)
		}
	case ReportRoot:
		var value report
		if json.Unmarshal(r.Value, &value) == nil {
			w.reports[key] = value
		}
	}
}

// ListRecords reads the records of all resources of a kind, or of all kinds if kind is empty. Every held resource has a
// claim, so leaving claims out is much cheaper; reports then lack Since and From.
func (c *Client) ListRecords(ctx context.Context, kind string, withClaims bool) (*Records, error) {
	w := newRecords()
	return w, loadRoots(withClaims, func(root string) error {
		return c.list(ctx, lease.Range{Below: kindPrefix(root, kind), Few: true}, w.add)
	})
}

// readRecords reads the records of some resources.
func (c *Client) readRecords(ctx context.Context, keys []cluster.Key) (*Records, error) {
	w := newRecords()
	return w, loadRoots(true, func(root string) error { return c.readRoot(ctx, root, keys, w) })
}

// loadRoots calls load for each root that Records are read from.
func loadRoots(withClaims bool, load func(root string) error) error {
	err := load(cluster.StatusRoot)
	if err == nil && withClaims {
		err = load(claimRoot)
	}
	if err == nil {
		// An etcd role that names single prefixes may predate this one.
		if err = load(ReportRoot); errors.Is(err, cluster.ErrRefused) {
			err = nil
		}
	}
	if err != nil {
		return fmt.Errorf("read what holders have recorded: %w", err)
	}
	return nil
}

// readRoot adds the records that keys have below one root.
func (c *Client) readRoot(ctx context.Context, root string, keys []cluster.Key, into *Records) error {
	paths := make([]string, len(keys))
	for i, key := range keys {
		paths[i] = root + key.String()
	}
	records, err := c.read(ctx, paths...)
	for _, r := range records {
		into.add(r)
	}
	return err
}

// Statuses returns the status of each of keys that has one.
func (c *Client) Statuses(ctx context.Context, keys []cluster.Key) (map[cluster.Key]*Status, error) {
	w := newRecords()
	if err := c.readRoot(ctx, cluster.StatusRoot, keys, w); err != nil {
		return nil, fmt.Errorf("read statuses: %w", err)
	}
	return w.statuses, nil
}
