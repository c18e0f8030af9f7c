//go:build linux

package campaign

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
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
