//go:build linux

package campaign

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// target is what a fault hits, since a cluster bears only so much at a time.
type target int

const (
	hitsKeys target = iota // what is in etcd
	hitsNode
	hitsEtcd
)

// fault is one way in which things go wrong.
type fault struct {
	name string
	does string
	hits target
	// bound is how long after it was made all must be held again, by nodes that are well; it is made of the TTL and of
	// slack for a busy machine. Where writes are impossible meanwhile it counts from the end of the fault.
	bound time.Duration
	least time.Duration // it lasts as long as this, and until all is held
	fatal bool          // while it lasts nothing can be held
	needs need
	// starts: nodes start by it, or begin a new term. rests: claims vanish under living holders, which is safe only if
	// no node starts within the next TTL; see what README.md says is not promised.
	starts, rests bool
	// endsFirst: claims may vanish when the fault ends, so it ends before the other faults, whose ends start nodes.
	endsFirst bool
	// make makes it and returns what ends it, nil if it is over by itself.
	make func(c *campaign, card card, chance *rand.Rand) (heal func() error, err error)
}

// need is what the machine must allow for a fault.
type need int

const (
	needsNothing need = iota
	needsNetwork
	needsDisks
)

const (
	ttl       = 6 * time.Second
	claimTTL  = ttl + time.Second
	election  = time.Second
	slack     = 6 * time.Second // for a machine that is busy with other things as well
	atOnce    = slack
	expired   = claimTTL + 2*election + slack // a lease is left to expire, perhaps just after an election, which lets it count anew
	blind     = ttl/2 + expired               // renewals that nobody reads go on for half a TTL
	rested    = ttl*5/4 + slack               // a claim deleted under a living holder
	rejoining = expired + slack               // every node begins a new term
)

// faults are all that there are.
func faults() []fault {
	all := append(nodeFaults(), etcdFaults()...)
	return append(all, keyFaults()...)
}

// page returns docs/internals/faults.md.
func page() string {
	var text strings.Builder
	text.WriteString(`# What is survived

` + "`go test ./test/campaign -args -campaign.deck`" + ` makes each fault once, several at a time, on three etcd members and
five nodes. From outside it judges that no resource or lock is ever held twice, that epochs only grow, and that healthy
nodes hold everything again in time. The times are for a TTL of ` + ttl.String() + `, with ` + slack.String() + ` of slack for a busy machine.

| fault | what is done | all held again within |
| --- | --- | --- |
`)
	for _, f := range faults() {
		from := ""
		if f.fatal {
			from = " of its end"
		}
		fmt.Fprintf(&text, "| %s | %s | %v%s |\n", f.name, f.does, f.bound, from)
	}
	text.WriteString(`
With ` + "`-args -campaign 30m`" + ` it goes on for that long, in random order, and with ` + "`-campaign.losses 50`" + ` until so many
machines were lost. With ` + "`-campaign.broken`" + ` it [breaks a rule](../../test/campaign/broken.go) for each check, which must
notice. ` + "`-run DiskStall -args -campaign.stall`" + ` stalls etcd's disks until all nodes have stopped their resources, and
requires that they recover while the disks stay slow.

## Ordinary events

Each of these is made on a cluster of its own, and must close no connection. They need the machine to themselves.
` + "`-run Ordinary -args -campaign.ordinary exact`" + ` makes one after the other at the default TTL of 8 s. CI uses ` + "`quick`" + `,
which makes them side by side at 16 s.

| event | what is done |
| --- | --- |
`)
	for _, e := range ordinaryEvents() {
		fmt.Fprintf(&text, "| %s | %s |\n", e.name, e.does)
	}
	return text.String()
}

func keyFaults() []fault {
	return []fault{
		{
			name: "claim lease revoked", does: "`etcdctl lease revoke` of a lease that claims are on, while their holder lives",
			hits: hitsKeys, rests: true, bound: rested, make: revokeClaimLease,
		},
		{
			name: "claims deleted by hand", does: "`etcdctl del` of some claims, while their holders live",
			hits: hitsKeys, rests: true, bound: rested, make: deleteClaims,
		},
		{
			name: "ten times the resources", does: "ten times as many more are put, changed and removed as fast as etcd takes them",
			hits: hitsKeys, bound: 2 * atOnce, make: churn,
		},
	}
}

func revokeClaimLease(c *campaign, _ card, chance *rand.Rand) (func() error, error) {
	claims, err := c.claims()
	if err != nil {
		return nil, err
	}
	victim, ok := claims[key(resourceID(chance.IntN(resources)))]
	if !ok {
		return nil, nil // it is on its way from one holder to the next
	}
	return nil, c.revoke(victim.Lease)
}

// deleteClaims deletes some claims, and takes down that it did.
func deleteClaims(c *campaign, _ card, chance *rand.Rand) (func() error, error) {
	for _, i := range chance.Perm(resources)[:5] {
		k := key(resourceID(i))
		path := c.fleet.Prefix + cluster.ClaimPath(k)
		o := &operation{by: "etcdctl", call: lease.Boottime(), outcome: vanished}
		response, err := retried(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.DeleteResponse, error) {
			return client.Delete(ctx, path, clientv3.WithPrevKV())
		})
		if err != nil {
			return nil, fmt.Errorf("delete claim: %w", err)
		}
		if response.Deleted == 1 {
			was := response.PrevKvs[0]
			o.back, o.rev = lease.Boottime(), response.Header.Revision
			o.write = write{cluster.LeaseID(was.Lease), was.ModRevision}
			c.own[k.String()] = append(c.own[k.String()], o)
		}
	}
	return nil, nil
}

// churned is how the ids of resources begin that come and go.
const churned = "churn-"

// tidy removes what churn has put once more: a put that was given up may be done yet when the leader that it was sent
// to wakes up.
func (c *campaign) tidy() error {
	_, err := retried(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.DeleteResponse, error) {
		return client.Delete(ctx, c.fleet.Prefix+cluster.ResourcePath(key(churned)), clientv3.WithPrefix())
	})
	return err
}

// churn puts many more resources, changes all, and removes what it has put.
func churn(c *campaign, _ card, chance *rand.Rand) (func() error, error) {
	var more []string
	for i := range 10 * resources {
		more = append(more, fmt.Sprintf("%s%d", churned, i))
	}
	half := len(more) / 2
	other := fmt.Sprintf(`, "subscribe": ["%d"]`, chance.Uint32())
	steps := []func() error{
		func() error { return c.put(more[:half], "") },
		func() error { return c.put(c.base(), other) },
		func() error { return c.put(more[half:], "") },
		func() error { return c.put(more[:half], other) },
		func() error { return c.remove(more[:half]) },
		func() error { return c.remove(more[half:]) },
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return nil, err
		}
		c.tick()
	}
	return nil, nil
}
