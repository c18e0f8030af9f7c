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

// chooseID finds a name that no live process has, if the program gives none: the host's, or that with a number.
// Processes of one host that start together each get their own, since a name is locked on this machine for as long as
// its process lives.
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
			n.log.Info("another process of this host has its name; this one has a number too", "node", id)
		}
		return nil
	}
}

// idLookupTimeout bounds the lookup of an ID when Open must not wait for etcd.
const idLookupTimeout = 400 * time.Millisecond

// isIDInUse tells whether a process of this machine runs under an id, by what it says of itself in the store.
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
		return false, nil // the lock on the name still keeps default IDs apart
	case err != nil:
		return false, fmt.Errorf("look who is there: %w", err)
	}
	var other cluster.Node
	return !found[0].Deleted && json.Unmarshal(found[0].Value, &other) == nil && lease.Judge(other.Life) == cluster.Alive, nil
}

// hostName is the host's name, as far as it can be an ID.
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
