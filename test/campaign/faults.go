//go:build linux

package campaign

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// target is the component that a fault hits. A round has a limit for each target.
type target int

const (
	hitsKeys target = iota // the keys in etcd
	hitsNode
	hitsEtcd
)

// fault describes one type of failure and how to inject it.
type fault struct {
	name        string
	description string
	target      target
	// bound is the time from the injection until healthy nodes must hold all resources again. It derives from the TTL,
	// plus slack for a busy machine. With blocksWrites it counts from the end of the fault.
	bound        time.Duration
	minDuration  time.Duration // the fault lasts this long, and until the cluster converges
	blocksWrites bool          // no resource can be claimed during the fault
	needs        requirement
	// startsNodes is set if the fault restarts nodes or makes them begin a new term. dropsClaims is set if it removes
	// the claims of live holders by hand, which is safe only if no node starts within the next TTL. A round never has
	// both.
	startsNodes, dropsClaims bool
	// alone is set if the fault needs a round for itself, because other faults would keep it from taking effect.
	alone bool
	// healsLast is set if healing the fault restarts exited nodes, which needs the other faults to have ended.
	healsLast bool
	// inject causes the fault. It returns a function that ends the fault, or nil if there is nothing to undo.
	inject func(c *campaign, f injection, rng *rand.Rand) (heal func() error, err error)
}

// requirement is a capability of the machine that a fault needs.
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
	slack           = 6 * time.Second // for a busy machine
	boundImmediate  = slack
	boundExpiry     = claimTTL + 2*electionTimeout + slack // a lease must expire, and an election may restart its TTL
	boundOneWayCut  = ttl/2 + boundExpiry                  // unacknowledged renewals continue for half a TTL
	boundCooldown   = ttl*5/4 + slack                      // cooldown of a claim deleted under a live holder
	boundRejoin     = boundExpiry + slack                  // every node begins a new term
	boundRebalance  = 30*time.Second + boundRejoin         // resources that have just moved stay for a while
)

// allFaults returns every fault of the campaign.
func allFaults() []fault {
	all := append(nodeFaults(), etcdFaults()...)
	return append(all, keyFaults()...)
}

// faultsPage returns the text of docs/internals/faults.md.
func faultsPage() string {
	var text strings.Builder
	lenientLimits := fmt.Sprint(lenientFactor, " times those on this page")
	text.WriteString(`# Fault injection

The campaign injects faults, several at a time, into three etcd members and five nodes. It checks from outside that no
resource or lock ever has two holders, that epochs only grow, and that healthy nodes hold all resources again in time.
All its forms require the first two. They differ in their faults and time limits:

| ` + "`go test -tags e2e ./test/campaign -args`" + ` | faults | time limits | a fault without effect | run by |
| --- | --- | --- | --- | --- |
| no flag | ` + strings.Join(shortConfig.only, ", ") + `, at a TTL of ` + shortConfig.ttl.String() + ` | ` + lenientLimits + ` | is logged | ` + "`.ci/run`" + ` |
| ` + "`-campaign.deck -campaign.lenient`" + ` | each one once | ` + lenientLimits + ` | is logged | ` + "`.ci/run since`" + ` |
| ` + "`-campaign.deck`" + ` | each one once | those on this page | is played again, and fails the test after ` + strconv.Itoa(maxPlays) + ` plays | ` + "`.ci/run all`" + ` |

The last form needs an idle machine, and fails if the machine can't inject a fault: that takes root. Slow disks also
take the controller blkio of cgroups v1. Without it, that fault is left out, as the log and the summary of the checks say.
The limits are for a TTL of ` + ttl.String() + `, and include ` + slack.String() + ` of slack. A round's limit is that
of its etcd fault plus the longest of its other faults.

| fault | injection | recovery limit |
| --- | --- | --- |
`)
	for _, f := range allFaults() {
		from := ""
		if f.blocksWrites {
			from = " after the fault ends"
		}
		fmt.Fprintf(&text, "| %s | %s | %v%s |\n", f.name, f.description, f.bound, from)
	}
	text.WriteString(`
The crash loop, the rolling restart, the half-broken machines, the starved leader and the paused leader each take a
round for themselves. The last two add two processes at the default TTL: a holder of resources and a lock, and a
standby. Both verify that they have taken effect. A split vote or an overloaded machine can prevent that, which the log
reports as ` + "`NO EFFECT`" + `.

Rebalancing leaves out a node that has crashed three times, so later faults would hit a node without resources. After
the round of its third crash, a node is therefore restarted gracefully, and must then get resources back.
`)
	text.WriteString("\n`-args -campaign 30m`" + ` runs faults in random order for that long, and ` + "`-campaign.losses 50`" + ` until that many machines
have been lost. ` + "`-campaign.only 'etcd full,worker killed'`" + ` selects faults. These forms enforce the same as
` + "`-campaign.deck`, and accept `-campaign.lenient`. `-campaign.broken`" + `
[plants a bug](../../test/campaign/broken.go) for each check, which the check must detect.
` + "`-run DiskStall -args -campaign.stall`" + ` stalls etcd's disks until all nodes have stopped their resources, and requires
that they recover while the disks stay slow.

## Reports

During each round's faults and after them, the campaign compares drm's reports with its own record of processes,
connections, deliveries and keys. A report may differ for at most ` + reportDelay.String() + `, or ` + (lenientFactor * reportDelay).String() + ` in the lenient forms. It may say
that it doesn't know only while etcd is full or has no quorum. If etcd's slow disks fence a node, the comparison waits
until they are fast again.

| interface | must be true |
| --- | --- |
| ` + "`drm get`, `/v1/board`" + ` | exactly the resources that work are running, on the right nodes; outages and alarms |
| ` + "`drm nodes`" + ` | the live nodes; what each dead node held, and where that is now |
| ` + "`drm history`, `/v1/history`" + ` | every holder of each resource, in order; no crash is invented or missing |
| metrics | the numbers of working and unassigned resources, and of nodes; outages and alarms |
| a page that stays open in Chromium | its nodes and resources; how many failed over; a total outage breaks the chart |
`)
	return text.String() + describeOrdinaryEvents()
}

// describeOrdinaryEvents returns the last section of docs/internals/faults.md.
func describeOrdinaryEvents() string {
	var text strings.Builder
	text.WriteString(`
## Ordinary events

Each event runs on its own cluster, and must not close any connection. These tests need an idle machine.
` + "`-run Ordinary -args -campaign.ordinary exact`" + ` runs them sequentially at the default TTL of 8 s. ` + "`.ci/run`" + ` uses
` + "`quick`" + `, which runs them in parallel at 16 s.

| event | injection |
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
			name: "claim lease revoked", description: "`etcdctl lease revoke` of a lease with claims, while their holder is running",
			target: hitsKeys, dropsClaims: true, bound: boundCooldown, inject: revokeClaimLease,
		},
		{
			name: "claims deleted by hand", description: "`etcdctl del` of some claims, while their holders are running",
			target: hitsKeys, dropsClaims: true, bound: boundCooldown, inject: deleteClaims,
		},
		{
			name: "ten times the resources", description: "ten times as many resources are created, updated and deleted as fast as etcd allows",
			target: hitsKeys, bound: 2 * boundImmediate, inject: churn,
		},
	}
}

// revokeClaimLease revokes the lease of a random claim.
func revokeClaimLease(c *campaign, f injection, rng *rand.Rand) (func() error, error) {
	claims, err := c.listClaims()
	if err != nil {
		return nil, err
	}
	victim, ok := claims[resourceKey(resourceID(rng.IntN(resources)))]
	if !ok {
		c.reportNoEffect(f.name, "the chosen resource was between holders")
		return nil, nil
	}
	return nil, c.revokeLease(victim.Lease)
}

// deleteClaims deletes five claims, and records the deletions for the history check.
func deleteClaims(c *campaign, f injection, rng *rand.Rand) (func() error, error) {
	deleted := false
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
			deleted = true
		}
	}
	if !deleted {
		c.reportNoEffect(f.name, "the chosen resources were between holders")
	}
	return nil, nil
}

// churnPrefix is the ID prefix of the temporary resources that churn creates.
const churnPrefix = "churn-"

// removeChurned deletes churn's resources again. An abandoned put may still commit when the frozen leader that received
// it resumes.
func (c *campaign) removeChurned() error {
	_, err := retry(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.DeleteResponse, error) {
		return client.Delete(ctx, c.fleet.Prefix+cluster.ResourcePath(resourceKey(churnPrefix)), clientv3.WithPrefix())
	})
	return err
}

// churn creates ten times as many resources, updates the permanent ones and half of the new ones, and deletes the new
// ones.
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
