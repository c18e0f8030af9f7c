package benchmark

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// defaultKeysPerLease is the default of Scratch.PerLease. etcd deletes all keys of a lease in one blocking step.
const defaultKeysPerLease = 1000

// Client returns an etcd clientv3 client with the connection settings in cfg.
func Client(cfg lease.Config) (*clientv3.Client, error) {
	spec := &clientv3.ConfigSpec{
		// a login is slow, and etcd may be busy
		Endpoints: cfg.Endpoints, DialTimeout: max(cfg.DialTimeout, 15*time.Second),
		Secure: &clientv3.SecureConfig{
			Cert: cfg.Cert, Key: cfg.Key, Cacert: cfg.CACert, ServerName: cfg.ServerName,
			InsecureTransport:  cfg.CACert == "" && cfg.Cert == "" && !cfg.InsecureSkipVerify,
			InsecureSkipVerify: cfg.InsecureSkipVerify,
		},
	}
	if cfg.User != "" {
		spec.Auth = &clientv3.AuthConfig{Username: cfg.User, Password: cfg.Password}
	}
	c, err := clientv3.NewClientConfig(spec, zap.NewNop())
	if err != nil {
		return nil, fmt.Errorf("configure etcd's client: %w", err)
	}
	c.Logger = zap.NewNop()
	client, err := clientv3.New(*c)
	if err != nil {
		return nil, fmt.Errorf("open etcd's client: %w", err)
	}
	return client, nil
}

// Scratch writes temporary keys below a prefix. All keys are on leases that are never renewed, so they expire after TTL
// even if this process dies. Scratch is not safe for concurrent use.
type Scratch struct {
	Client *clientv3.Client
	Prefix string
	TTL    time.Duration // must outlast the measurement
	// PerLease is the number of keys on one lease, which should match the nodes' claims per lease. 0 means 1,000.
	PerLease int

	leases []clientv3.LeaseID
}

func (s *Scratch) perLease() int { return cmp.Or(s.PerLease, defaultKeysPerLease) }

// grantLeases grants enough leases for the given number of keys.
func (s *Scratch) grantLeases(ctx context.Context, keys int) ([]clientv3.LeaseID, error) {
	var leases []clientv3.LeaseID
	for len(leases)*s.perLease() < keys {
		granted, err := s.Client.Grant(ctx, int64(s.TTL/time.Second))
		if err != nil {
			return nil, fmt.Errorf("grant lease: %w", err)
		}
		leases = append(leases, granted.ID)
		s.leases = append(s.leases, granted.ID)
	}
	return leases, nil
}

// Resources creates n resources of kind Kind, in batches.
func (s *Scratch) Resources(ctx context.Context, n int) error {
	leases, err := s.grantLeases(ctx, n)
	if err != nil {
		return err
	}
	const batch = 100 // etcd allows 128 operations in a transaction
	for from := 0; from < n; from += batch {
		var ops []clientv3.Op
		for i := from; i < min(from+batch, n); i++ {
			path := s.Prefix + cluster.ResourcePath(cluster.Key{Kind: Kind, ID: fmt.Sprintf("r%d", i)})
			ops = append(ops, clientv3.OpPut(path, "{}", clientv3.WithLease(leases[i/s.perLease()])))
		}
		if from == 0 { // or a node would create this key, without a lease
			ops = append(ops, clientv3.OpPut(s.Prefix+cluster.UsedPath, "{}", clientv3.WithLease(leases[0])))
		}
		if _, err := s.Client.Txn(ctx).Then(ops...).Commit(); err != nil {
			return fmt.Errorf("put resources: %w", err)
		}
	}
	return nil
}

// Puts measures the baseline for claims: etcd's own client writes n leased keys of the size of claims, which no client
// watches, with the given concurrency on one connection. It returns the total time and the latencies.
func (s *Scratch) Puts(ctx context.Context, name string, n, concurrency int) (time.Duration, Spread, error) {
	leases, err := s.grantLeases(ctx, n)
	if err != nil {
		return 0, Spread{}, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var next atomic.Int64
	var each Latencies
	var group sync.WaitGroup
	began := time.Now()
	for range concurrency {
		group.Go(func() {
			for i := int(next.Add(1)) - 1; i < n && ctx.Err() == nil; i = int(next.Add(1)) - 1 {
				at := time.Now()
				key := fmt.Sprintf("%s%s/%s/r%d", s.Prefix, name, Kind, i)
				if _, err := s.Client.Put(ctx, key, `{"node":"n1"}`, clientv3.WithLease(leases[i/s.perLease()])); err != nil {
					cancel(err)
					return
				}
				each.Add(time.Since(at))
			}
		})
	}
	group.Wait()
	if err := context.Cause(ctx); err != nil {
		return 0, Spread{}, fmt.Errorf("put keys: %w", err)
	}
	return time.Since(began), each.Spread(), nil
}

// Reads makes n linearizable reads of one key with etcd's own client, and returns their latencies.
func (s *Scratch) Reads(ctx context.Context, n int) (Spread, error) {
	var each Latencies
	for range n {
		at := time.Now()
		if _, err := s.Client.Get(ctx, s.Prefix+"read"); err != nil {
			return Spread{}, fmt.Errorf("read key: %w", err)
		}
		each.Add(time.Since(at))
	}
	return each.Spread(), nil
}

// LeastTTL returns the shortest TTL that etcd grants: 1.5 times its election timeout, rounded up to whole seconds.
func (s *Scratch) LeastTTL(ctx context.Context) (time.Duration, error) {
	granted, err := s.Client.Grant(ctx, 1)
	if err != nil {
		return 0, fmt.Errorf("grant lease: %w", err)
	}
	s.leases = append(s.leases, granted.ID)
	return time.Duration(granted.TTL) * time.Second, nil
}

// Keys returns the number of keys below the prefix.
func (s *Scratch) Keys(ctx context.Context) (int64, error) {
	answer, err := s.Client.Get(ctx, s.Prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return 0, fmt.Errorf("count keys below %s: %w", s.Prefix, err)
	}
	return answer.Count, nil
}

// Clean deletes all keys below the prefix and revokes the leases.
func (s *Scratch) Clean(ctx context.Context) error {
	var errs []error
	for _, id := range s.leases { // with their keys, a thousand at a time
		if ctx.Err() != nil {
			break // the remaining revocations would fail with the same error
		}
		if _, err := s.Client.Revoke(ctx, id); err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			errs = append(errs, fmt.Errorf("revoke lease: %w", err))
		}
	}
	s.leases = nil
	if _, err := s.Client.Delete(ctx, s.Prefix, clientv3.WithPrefix()); err != nil {
		errs = append(errs, fmt.Errorf("delete keys below %s: %w", s.Prefix, err))
	}
	return errors.Join(errs...)
}

// Protect enables authentication in an etcd that has none. It creates a user whose role covers only prefix, as
// recommended for nodes, and a root user with the same password.
func Protect(ctx context.Context, client *clientv3.Client, user, password, prefix string) error {
	const root = "root"
	for _, step := range []func() error{
		func() error { _, err := client.RoleAdd(ctx, user); return err },
		func() error {
			end, permission := clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(clientv3.PermReadWrite)
			_, err := client.RoleGrantPermission(ctx, user, prefix, end, permission)
			return err
		},
		func() error { _, err := client.UserAdd(ctx, user, password); return err },
		func() error { _, err := client.UserGrantRole(ctx, user, user); return err },
		func() error { _, err := client.UserAdd(ctx, root, password); return err },
		func() error { _, err := client.UserGrantRole(ctx, root, root); return err },
		func() error { _, err := client.AuthEnable(ctx); return err },
	} {
		if err := step(); err != nil {
			return fmt.Errorf("set up authentication: %w", err)
		}
	}
	return nil
}
