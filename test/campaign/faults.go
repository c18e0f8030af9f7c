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
	name        string
	description string
	target      target
	// bound is how long after it was made all must be held again, by nodes that are well; it is made of the TTL and of
	// slack for a busy machine. Where writes are impossible meanwhile it counts from the end of the fault.
	bound        time.Duration
	minDuration  time.Duration // it lasts as long as this, and until all is held
	blocksWrites bool          // while it lasts nothing can be held
	needs        requirement
	// starts: nodes start by it, or begin a new term. rests: claims vanish under living holders, which is safe only if
	// no node starts within the next TTL; see what README.md says is not promised.
	startsNodes, dropsClaims bool
	// endsFirst: claims may vanish when the fault ends, so it ends before the other faults, whose ends start nodes.
	healsFirst bool
	// inject makes it and returns what ends it, nil if it is over by itself.
	inject func(c *campaign, card injection, chance *rand.Rand) (heal func() error, err error)
}

// requirement is what the machine must allow for a fault.
type requirement int

const (
	needsNothing requirement = iota
	needsNetwork
	needsDisks
)

const (
	ttl             = 6 * time.Second
	claimTTL        = ttl + time.Second
	electionTimeout = time.Second
	slack           = 6 * time.Second // for a machine that is busy with other things as well
	boundImmediate  = slack
	boundExpiry     = claimTTL + 2*electionTimeout + slack // a lease is left to expire, perhaps just after an election, which lets it count anew
	boundOneWayCut  = ttl/2 + boundExpiry                  // renewals that nobody reads go on for half a TTL
	boundCooldown   = ttl*5/4 + slack                      // a claim deleted under a living holder
	boundRejoin     = boundExpiry + slack                  // every node begins a new term
)

// allFaults are all that there are.
func allFaults() []fault {
	all := append(nodeFaults(), etcdFaults()...)
	return append(all, keyFaults()...)
}

// faultsPage returns docs/internals/faults.md.
func faultsPage() string {
	var text strings.Builder
	text.WriteString(`# What is survived

` + "`go test ./test/campaign -args -campaign.deck`" + ` makes each fault once, several at a time, on three etcd members and
five nodes. From outside it judges that no resource or lock is ever held twice, that epochs only grow, and that healthy
nodes hold everything again in time. The times are for a TTL of ` + ttl.String() + `, with ` + slack.String() + ` of slack for a busy machine.

| fault | what is done | all held again within |
| --- | --- | --- |
`)
	for _, f := range allFaults() {
		from := ""
		if f.blocksWrites {
			from = " of its end"
		}
		fmt.Fprintf(&text, "| %s | %s | %v%s |\n", f.name, f.description, f.bound, from)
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
		fmt.Fprintf(&text, "| %s | %s |\n", e.name, e.description)
	}
	return text.String()
}

func keyFaults() []fault {
	return []fault{
		{
			name: "claim lease revoked", description: "`etcdctl lease revoke` of a lease that claims are on, while their holder lives",
			target: hitsKeys, dropsClaims: true, bound: boundCooldown, inject: revokeClaimLease,
		},
		{
			name: "claims deleted by hand", description: "`etcdctl del` of some claims, while their holders live",
			target: hitsKeys, dropsClaims: true, bound: boundCooldown, inject: deleteClaims,
		},
		{
			name: "ten times the resources", description: "ten times as many more are put, changed and removed as fast as etcd takes them",
			target: hitsKeys, bound: 2 * boundImmediate, inject: churn,
		},
	}
}

func revokeClaimLease(c *campaign, _ injection, rng *rand.Rand) (func() error, error) {
	claims, err := c.listClaims()
	if err != nil {
		return nil, err
	}
	victim, ok := claims[resourceKey(resourceID(rng.IntN(resources)))]
	if !ok {
		return nil, nil // it is on its way from one holder to the next
	}
	return nil, c.revokeLease(victim.Lease)
}

// deleteClaims deletes some claims, and takes down that it did.
func deleteClaims(c *campaign, _ injection, rng *rand.Rand) (func() error, error) {
	for _, i := range rng.Perm(resources)[:5] {
		k := resourceKey(resourceID(i))
		path := c.fleet.Prefix + cluster.ClaimPath(k)
		o := &operation{by: "etcdctl", callAt: lease.Boottime(), outcome: vanished}
		response, err := retry(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.DeleteResponse, error) {
			return client.Delete(ctx, path, clientv3.WithPrevKV())
		})
		if err != nil {
			return nil, fmt.Errorf("delete claim: %w", err)
		}
		if response.Deleted == 1 {
			was := response.PrevKvs[0]
			o.returnAt, o.rev = lease.Boottime(), response.Header.Revision
			o.write = write{cluster.LeaseID(was.Lease), was.ModRevision}
			c.ownOps[k.String()] = append(c.ownOps[k.String()], o)
		}
	}
	return nil, nil
}

// churnPrefix is how the ids of resources begin that come and go.
const churnPrefix = "churn-"

// removeChurned removes what churn has put once more: a put that was given up may be done yet when the leader that it was sent
// to wakes up.
func (c *campaign) removeChurned() error {
	_, err := retry(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.DeleteResponse, error) {
		return client.Delete(ctx, c.fleet.Prefix+cluster.ResourcePath(resourceKey(churnPrefix)), clientv3.WithPrefix())
	})
	return err
}

// churn puts many more resources, changes all, and removes what it has put.
func churn(c *campaign, _ injection, rng *rand.Rand) (func() error, error) {
	var more []string
	for i := range 10 * resources {
		more = append(more, fmt.Sprintf("%s%d", churnPrefix, i))
	}
	half := len(more) / 2
	other := fmt.Sprintf(`, "subscribe": ["%d"]`, rng.Uint32())
	steps := []func() error{
		func() error { return c.putResources(more[:half], "") },
		func() error { return c.putResources(c.baseResources(), other) },
		func() error { return c.putResources(more[half:], "") },
		func() error { return c.putResources(more[:half], other) },
		func() error { return c.removeResources(more[:half]) },
		func() error { return c.removeResources(more[half:]) },
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return nil, err
		}
		c.pollDelay()
	}
	return nil, nil
}
