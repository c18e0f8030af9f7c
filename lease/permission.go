package lease

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/drm-cluster/drm/cluster"
)

// deniedError is etcd's "permission denied", which names no key, with the permissions that were found to be missing.
type deniedError struct {
	missing, commands []string
	lease             cluster.LeaseID // if set, no permission is missing for the keys of the request itself
}

func (e *deniedError) Error() string { return rpctypes.ErrPermissionDenied.Error() }

func (e *deniedError) Unwrap() []error {
	return []error{rpctypes.ErrPermissionDenied, fs.ErrPermission}
}

// LeaseDenied reports whether the same request would be permitted with another lease.
func (e *deniedError) LeaseDenied() bool { return e.lease != 0 }

// adviseOnPermission returns how to grant the permission that err is about.
func (s *Store) adviseOnPermission(err error) string {
	switch e, ok := errors.AsType[*deniedError](err); {
	case ok && e.LeaseDenied():
		return fmt.Sprintf("the user needs write permission on every key of lease %v; list them with: etcdctl lease timetolive --keys %x", e.lease, int64(e.lease))
	case ok && len(e.missing) > 0:
		return fmt.Sprintf("the user lacks %s; grant it with: %s", strings.Join(e.missing, " and "), strings.Join(e.commands, " && "))
	}
	return "a node needs the whole prefix: " + grantCommand("readwrite", s.cfg.Prefix)
}

func grantCommand(mode, prefix string) string {
	return "etcdctl role grant-permission ROLE " + mode + " --prefix " + prefix
}

// access is what a request reads and writes below one prefix.
type access struct{ reads, writes []keys }

// diagnoseOps adds the missing permissions to err if etcd has denied ops. Other errors are returned unchanged.
func (s *Store) diagnoseOps(ctx context.Context, err error, ops ...cluster.Op) error {
	if !errors.Is(err, rpctypes.ErrPermissionDenied) {
		return err
	}
	needs := map[string]access{}
	add := func(path string, write bool) {
		a, key := needs[grantPrefix(path)], keys{first: s.key(path)}
		if write {
			a.writes = append(a.writes, key)
		} else {
			a.reads = append(a.reads, key)
		}
		needs[grantPrefix(path)] = a
	}
	var lease cluster.LeaseID
	for _, op := range ops {
		for _, guard := range op.If {
			add(guard.Path, false)
		}
		for _, path := range op.Read {
			add(path, false)
		}
		if op.Path != "" {
			add(op.Path, true)
		}
		lease = max(lease, op.Lease)
	}
	return s.findMissing(ctx, needs, lease)
}

// diagnoseRange is diagnoseOps for a request that reads a range.
func (s *Store) diagnoseRange(ctx context.Context, err error, k keys) error {
	if !errors.Is(err, rpctypes.ErrPermissionDenied) {
		return err
	}
	return s.findMissing(ctx, map[string]access{grantPrefix(k.below): {reads: []keys{k}}}, 0)
}

// grantPrefix returns the directory of path, down to its kind or topic.
func grantPrefix(path string) string {
	parts := strings.SplitAfterN(path, "/", 3)
	return strings.Join(parts[:max(1, len(parts)-1)], "")
}

// findMissing asks etcd which of needs, by prefix, it denies. Reading the user's roles instead would need the user's
// name, which etcd may take from a certificate.
func (s *Store) findMissing(ctx context.Context, needs map[string]access, lease cluster.LeaseID) error {
	ctx, cancel := s.bounded(ctx)
	defer cancel()
	var failed error
	denies := func(all []keys, write bool) bool {
		err := s.probePermission(ctx, all, write)
		failed = errors.Join(failed, err)
		return errors.Is(err, rpctypes.ErrPermissionDenied)
	}
	e := &deniedError{}
	for _, prefix := range slices.Sorted(maps.Keys(needs)) {
		read, write := denies(needs[prefix].reads, false), denies(needs[prefix].writes, true)
		var mode string
		if read {
			mode = "read"
		}
		if write {
			mode += "write"
		}
		if mode == "" {
			continue
		}
		e.missing = append(e.missing, mode+" permission on "+s.cfg.Prefix+prefix)
		// A grant replaces the role's earlier one for the same prefix, so it must include what the user has there.
		if read != write && s.probePermission(ctx, []keys{s.keysOf(Range{Below: prefix})}, read) == nil {
			mode = "readwrite"
		}
		e.commands = append(e.commands, grantCommand(mode, s.cfg.Prefix+prefix))
	}
	if failed == nil {
		e.lease = lease
	}
	return e
}

// probePermission returns nil if the user may read, or write, all keys. It changes nothing: etcd checks permissions for
// both branches of a transaction, and never runs the failure branch of one without conditions.
func (s *Store) probePermission(ctx context.Context, all []keys, write bool) error {
	for batch := range slices.Chunk(all, maxLookUp) {
		var ops []*pb.RequestOp
		for _, k := range batch {
			op := rangeOp(&pb.RangeRequest{Key: k.first, RangeEnd: k.end})
			if write {
				op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: k.first, RangeEnd: k.end}}
			}
			ops = append(ops, op)
		}
		if _, err := s.txn(ctx, &pb.TxnRequest{Failure: ops}); err != nil {
			return err
		}
	}
	return nil
}
