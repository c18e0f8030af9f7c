package lease

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/drm-cluster/drm/cluster"
)

// ListLeases returns all leases of etcd, also those of other programs. Recent versions of etcd refuse the request
// unless the user may read every key that has a lease.
func (s *Store) ListLeases(ctx context.Context) ([]cluster.LeaseID, error) {
	answer, err := callLeases(ctx, s, func(ctx context.Context, c pb.LeaseClient) (*pb.LeaseLeasesResponse, error) {
		return c.LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
	})
	if errors.Is(err, rpctypes.ErrPermissionDenied) { // wrapError would advise a grant on the prefix
		return nil, fmt.Errorf("list leases: %w: %w: a lease has a key that the user may not read", cluster.ErrRefused, err)
	}
	var ids []cluster.LeaseID
	for _, l := range answer.GetLeases() {
		ids = append(ids, cluster.LeaseID(l.ID))
	}
	return ids, s.wrapError("list leases", err)
}

// InspectLease returns the granted and the remaining TTL of a lease, and its keys, which include their prefix. It
// returns cluster.ErrLeaseNotFound if the lease has ended.
func (s *Store) InspectLease(ctx context.Context, id cluster.LeaseID) (granted, remaining time.Duration, keys [][]byte, err error) {
	answer, err := callLeases(ctx, s, func(ctx context.Context, c pb.LeaseClient) (*pb.LeaseTimeToLiveResponse, error) {
		return c.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: int64(id), Keys: true})
	})
	if err == nil && answer.TTL < 0 {
		err = rpctypes.ErrLeaseNotFound
	}
	if err != nil {
		return 0, 0, nil, s.wrapError(fmt.Sprintf("look up lease %v", id), err)
	}
	return time.Duration(answer.GrantedTTL) * time.Second, time.Duration(answer.TTL) * time.Second, answer.Keys, nil
}

// ExtendLease restarts the TTL of a lease on which no claim depends, unless the lease has ended. It doesn't use the
// streams of Renew: etcd ends a stream when it refuses a renewal, which would delay the node's own.
func (s *Store) ExtendLease(ctx context.Context, id cluster.LeaseID) error {
	_, err := callLeases(ctx, s, func(ctx context.Context, c pb.LeaseClient) (*pb.LeaseKeepAliveResponse, error) {
		stream, err := c.LeaseKeepAlive(ctx)
		if err != nil {
			return nil, err
		}
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(id)}); err != nil && !errors.Is(err, io.EOF) {
			return nil, err // after io.EOF, Recv returns the reason
		}
		return stream.Recv()
	})
	return s.wrapError(fmt.Sprintf("extend lease %v", id), err)
}

// callLeases sends a hedged request to etcd's lease service. The context of send ends before callLeases returns.
func callLeases[T any](ctx context.Context, s *Store, send func(context.Context, pb.LeaseClient) (T, error)) (T, error) {
	return hedge(ctx, s, "check", slowHedgeDelay, func(ctx context.Context, m *member) (answer T, err error) {
		err = m.call(ctx, func(ctx context.Context) (err error) {
			answer, err = send(ctx, pb.NewLeaseClient(m.requests))
			return err
		})
		return answer, err
	})
}
