package node

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"os"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// chooseID validates the configured ID, or picks the first free one of host, host-2, host-3 and so on. Processes that
// start together on one host get different IDs, because each holds a host-wide lock on its ID until it exits.
func (n *Node) chooseID(ctx context.Context) error {
	if n.ID() != "" {
		if err := cluster.CheckID(n.ID()); err != nil {
			return fmt.Errorf("Options.ID: %w", err)
		}
		return nil
	}
	host, err := hostName()
	if err != nil {
		return err
	}
	for i := 1; ; i++ {
		id := host
		if i > 1 {
			id = fmt.Sprintf("%s-%d", host, i)
		}
		sum := fnv.New64a()
		fmt.Fprintf(sum, "%s %s", n.cfg.Etcd.Prefix, id)
		release, free := lockName(fmt.Sprintf("drm-%x", sum.Sum64()))
		if !free {
			continue
		}
		alive, err := n.isIDInUse(ctx, id)
		if err != nil || alive {
			release()
			if err != nil {
				return err
			}
			continue
		}
		n.cfg.Self.ID, n.cleanup = id, append(n.cleanup, release)
		if i > 1 {
			n.log.Info("another process on this host uses the host name as its ID; this node's ID has a number appended", "node", id)
		}
		return nil
	}
}

// idLookupTimeout bounds the lookup of an ID when Open must not wait for etcd.
const idLookupTimeout = 400 * time.Millisecond

// isIDInUse reports whether the node registered in etcd under id is a live process on this machine.
func (n *Node) isIDInUse(ctx context.Context, id string) (bool, error) {
	ctx, cancel := withOpenTimeout(ctx)
	defer cancel()
	if n.cfg.WaitForEtcd != nil {
		ctx, cancel = context.WithTimeout(ctx, idLookupTimeout)
		defer cancel()
	}
	found, err := n.store.Read(ctx, cluster.NodePath(id))
	switch {
	case err != nil && n.cfg.WaitForEtcd != nil:
		return false, nil // the host-wide lock still keeps default IDs unique
	case err != nil:
		return false, fmt.Errorf("check whether the node ID is in use: %w", err)
	}
	var other cluster.Node
	return !found[0].Deleted && json.Unmarshal(found[0].Value, &other) == nil && lease.Judge(other.Process) == cluster.Alive, nil
}

// hostName returns the host name, or an error if it is not a valid ID.
func hostName() (string, error) {
	name, err := os.Hostname()
	if err == nil {
		err = cluster.CheckID(name)
	}
	if err != nil {
		return "", fmt.Errorf("use the host's name: %w; set Options.ID", err)
	}
	return name, nil
}
