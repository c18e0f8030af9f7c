package control

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
)

// Store is the part of the store that a Client uses.
type Store interface {
	Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error)
	List(ctx context.Context, r lease.Range, each func(cluster.Batch) error) error
	Silence(ctx context.Context, ids []cluster.LeaseID) (cluster.Silence, error)
	// Watch is cluster.Watch on this store.
	Watch(ctx context.Context, callback func(*cluster.Snapshot) (more bool)) error
	// WatchRecords is Watch with the records that a Mirror needs.
	WatchRecords(ctx context.Context, callback func(Step) (more bool)) error
}

// Backend is etcd, or the memory of package drmtest.
type Backend interface {
	cluster.Store
	state.Store
	// ReadPosition is cluster.LockerConfig.ReadPosition.
	ReadPosition(ctx context.Context, q cluster.PositionQuery) (cluster.Position, error)
}

// NewStore returns the Store on a backend with the given clock.
func NewStore(b Backend, clock func() cluster.Instant) Store { return backendStore{b, clock} }

type backendStore struct {
	Backend
	clock func() cluster.Instant
}

func (s backendStore) Watch(ctx context.Context, callback func(*cluster.Snapshot) bool) error {
	return cluster.Watch(ctx, s.Backend, s.clock, callback)
}

type checkedStore struct {
	Store
	check func(context.Context) error
}

func (s checkedStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	if err := s.check(ctx); err != nil {
		return cluster.Answer{}, err
	}
	return s.Store.Commit(ctx, ops)
}

func (s checkedStore) List(ctx context.Context, r lease.Range, each func(cluster.Batch) error) error {
	if err := s.check(ctx); err != nil {
		return err
	}
	return s.Store.List(ctx, r, each)
}

func (s checkedStore) Watch(ctx context.Context, callback func(*cluster.Snapshot) bool) error {
	if err := s.check(ctx); err != nil {
		return err
	}
	return s.Store.Watch(ctx, callback)
}

func (s checkedStore) WatchRecords(ctx context.Context, callback func(Step) bool) error {
	if err := s.check(ctx); err != nil {
		return err
	}
	return s.Store.WatchRecords(ctx, callback)
}

// IsUnknownOutcome reports whether a write that has returned err may have been applied, or may still be.
func IsUnknownOutcome(err error) bool {
	return err != nil && !errors.Is(err, cluster.ErrRefused) && !errors.Is(err, cluster.ErrLeaseNotFound)
}

// commitWrites commits the writes of an operator's command. Its error says so if they may have been applied.
func (c *Client) commitWrites(ctx context.Context, ops ...cluster.Op) (cluster.Answer, error) {
	answer, err := c.cfg.Store.Commit(ctx, ops)
	if IsUnknownOutcome(err) {
		err = fmt.Errorf("%w; the write may still have taken effect", err)
	}
	return answer, err
}

// readPaths returns the record of each path, in order. It takes any number of paths.
func (c *Client) readPaths(ctx context.Context, paths ...string) ([]cluster.Record, error) {
	records := make([]cluster.Record, 0, len(paths))
	for batch := range slices.Chunk(paths, cluster.MaxCommit*cluster.MaxParts) {
		var ops []cluster.Op
		for few := range slices.Chunk(batch, cluster.MaxParts) {
			ops = append(ops, cluster.Op{Read: few})
		}
		answer, err := c.cfg.Store.Commit(ctx, ops)
		if err != nil {
			return nil, err
		}
		for _, result := range answer.Results {
			records = append(records, result.Read...)
		}
	}
	if len(records) != len(paths) {
		return nil, fmt.Errorf("the store returned %d records for %d keys", len(records), len(paths))
	}
	return records, nil
}

// listRange calls each for every record in a range.
func (c *Client) listRange(ctx context.Context, r lease.Range, each func(cluster.Record)) error {
	return c.cfg.Store.List(ctx, r, func(b cluster.Batch) error {
		for _, record := range b.Records {
			each(record)
		}
		return nil
	})
}
