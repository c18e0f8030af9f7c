//go:build linux

package campaign

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/test/fleet"
)

// A hand holds no more faults than a cluster of three members and five nodes must be able to bear at once.
const (
	mostFaults = 4
	mostNodes  = 2 // that are hit
)

// card is one fault that is due, and all that chance decides about it.
type card struct {
	fault
	node  int           // that it hits, counted from 1; 0: none
	after time.Duration // the one before it in its hand
	seed  uint64        // for what it decides by itself
}

// deck deals hands of faults, the same from the same seed.
type deck struct {
	rand   *rand.Rand
	faults []fault // that can be made here
	cards  []fault // left of the present shuffle
}

func newDeck(seed uint64, faults []fault) *deck {
	return &deck{rand: rand.New(rand.NewPCG(seed, seed)), faults: faults}
}

// deal returns the next hand: the first card that hits etcd, since there is only one of these to a hand, and from the
// top of the deck each further one that fits; they are made in any order.
func (d *deck) deal() []card {
	if len(d.cards) == 0 {
		d.cards = append(d.cards, d.faults...)
		d.rand.Shuffle(len(d.cards), func(i, j int) { d.cards[i], d.cards[j] = d.cards[j], d.cards[i] })
	}
	if first := slices.IndexFunc(d.cards, func(f fault) bool { return f.hits == hitsEtcd }); first > 0 {
		f := d.cards[first]
		d.cards = slices.Insert(slices.Delete(d.cards, first, first+1), 0, f)
	}
	nodes := d.rand.Perm(nodeCount)
	var hand []card
	var left []fault
	for _, f := range d.cards {
		if !fits(f, hand) {
			left = append(left, f)
			continue
		}
		c := card{fault: f, after: time.Duration(d.rand.Int64N(int64(700 * time.Millisecond))), seed: d.rand.Uint64()}
		if f.hits == hitsNode {
			c.node = nodes[0] + 1
			nodes = nodes[1:]
		}
		hand = append(hand, c)
	}
	d.cards = left
	d.rand.Shuffle(len(hand), func(i, j int) { hand[i], hand[j] = hand[j], hand[i] })
	return hand
}

// fits tells whether a cluster can bear a fault besides those of a hand.
func fits(f fault, hand []card) bool {
	nodes := 0
	for _, c := range hand {
		switch {
		case f.hits == hitsEtcd && c.hits == hitsEtcd, f.starts && c.rests, f.rests && c.starts:
			return false
		case c.hits == hitsNode:
			nodes++
		}
	}
	return len(hand) < mostFaults && (f.hits != hitsNode || nodes < mostNodes)
}

// play deals hands until the time is up, or the deck, and stops at the first promise that was broken.
func (c *campaign) play() {
	d := newDeck(c.seed, c.possible())
	c.say("seed %d: %d nodes, %d members of etcd, %d resources, a TTL of %v; logs in %s", c.seed, nodeCount, memberCount, resources, c.ttl, c.dir)
	began := time.Now()
	lost := 0
	for hand, over := 1, false; !over && len(c.broken()) == 0; hand++ {
		cards := d.deal()
		c.hand(hand, cards)
		for _, card := range cards {
			if slices.Contains(losses, card.name) {
				lost++
			}
		}
		switch {
		case c.losses > 0:
			over = lost >= c.losses
		case c.lasts > 0:
			over = time.Since(began) > c.lasts
		default:
			over = len(d.cards) == 0
		}
	}
	c.say("%d machines were lost", lost)
	c.conclude()
}

// possible returns the faults that can be made here, of those that are wanted.
func (c *campaign) possible() []fault {
	var all []fault
	for _, f := range faults() {
		times := 1
		if len(c.only) > 0 {
			times = count(c.only, f.name)
		}
		if times > 0 && (f.needs == needsNetwork && c.network == nil || f.needs == needsDisks && c.disks == nil) {
			c.say("LEFT OUT: %s", f.name)
			continue
		}
		all = append(all, slices.Repeat([]fault{f}, times)...)
	}
	return all
}

func count(names []string, name string) (n int) {
	for _, other := range names {
		if other == name {
			n++
		}
	}
	return n
}

// hand makes the faults of a hand, and returns when all is as it should be again, or that was waited for in vain.
func (c *campaign) hand(number int, cards []card) {
	names := make([]string, len(cards))
	for i, card := range cards {
		names[i] = card.String()
	}
	what := fmt.Sprintf("hand %d (%s)", number, strings.Join(names, "; "))
	c.say("%s", what)
	heals, err := c.inject(cards)
	since := time.Now()
	fatal := slices.ContainsFunc(cards, func(card card) bool { return card.fatal })
	var least time.Duration
	for _, card := range cards {
		least = max(least, card.least)
	}
	if fatal && err == nil {
		c.rest(since, least)
		last := len(heals) - 1 // what is fatal was made last
		since, least = time.Now(), 0
		err = errors.Join(err, heals[last]())
		heals = heals[:last]
	}
	bound := boundOf(cards) * c.stretch
	var took time.Duration
	if err == nil {
		took, err = c.calmAfter(since, least, bound)
	}
	if err != nil {
		c.violated(checkCalm, fmt.Errorf("%s: not within %v: %w", what, bound, err))
	} else {
		c.say("hand %d: calm after %v of %v at most", number, took.Round(10*time.Millisecond), bound)
	}
	c.report.add(cards, took, bound)
	for _, heal := range heals {
		c.must(heal())
	}
	c.recover()
}

// inject makes faults, one after the other. What is fatal comes last: operators can do nothing any more after it.
func (c *campaign) inject(cards []card) (heals []func() error, err error) {
	slices.SortStableFunc(cards, func(a, b card) int { return order(a) - order(b) })
	for _, card := range cards {
		c.rest(time.Now(), card.after)
		c.say("  %s", card)
		heal, err := card.make(c, card, rand.New(rand.NewPCG(card.seed, 0)))
		switch {
		case heal == nil:
		case card.endsFirst:
			heals = slices.Insert(heals, 0, heal)
		default:
			heals = append(heals, heal)
		}
		if err != nil {
			return heals, fmt.Errorf("%s: %w", card, err)
		}
	}
	return heals, nil
}

func order(c card) int {
	if c.fatal {
		return 1
	}
	return 0
}

// boundOf is within what all must be held again after several faults: what befalls nodes and keys runs out side by
// side, but what has to do with leases may count anew from an election.
func boundOf(cards []card) time.Duration {
	var most, etcd time.Duration
	for _, card := range cards {
		if card.hits == hitsEtcd {
			etcd = card.bound
		} else {
			most = max(most, card.bound)
		}
	}
	return most + etcd
}

// recover starts what has ended again, and looks at everything once all is well.
func (c *campaign) recover() {
	for again := true; again; again = !c.allRun() { // one that was frozen may be ended by its supervisor a moment after it woke up
		since := time.Now()
		c.must(c.keepUp())
		c.must(c.tidy())
		if c.untilCalm("its end", since, 0, rejoining) != nil {
			return
		}
	}
	c.hearRecorder()
	c.sizes.check(c)
}

func (c *campaign) hearRecorder() {
	ctx, cancel := context.WithTimeout(c.ctx, insists)
	defer cancel()
	client, err := c.well()
	c.must(err)
	c.must(c.watch.until(ctx, client, c.fleet.Prefix))
	r := c.rec.Record()
	c.hear(r, c.holder)
	c.hearEpochs(r, c.cutOff)
}

// keepUp starts every node that has ended, as systemd does, until all take part in the cluster.
func (c *campaign) keepUp() error {
	deadline := time.Now().Add(insists)
	for i := 0; i < nodeCount; {
		err := c.keep(i)
		switch {
		case err == nil:
			i++
		case time.Now().After(deadline):
			return err
		default:
			c.say("%v; it is started again", err)
		}
	}
	return nil
}

func (c *campaign) keep(i int) error {
	ctx, cancel := context.WithTimeout(c.ctx, insists)
	defer cancel()
	if n := c.nodes[i]; n != nil {
		if runs(n) {
			return nil
		}
		for _, p := range []*fleet.Process{n.Supervisor, n.Worker} {
			if p == nil { // the node ended before its worker was known
				continue
			}
			select {
			case <-p.Ended():
			case <-ctx.Done():
				return fmt.Errorf("wait for what is left of node %s to end: %w", n.ID, ctx.Err())
			}
		}
	}
	client, err := c.well()
	if err != nil {
		return err
	}
	c.fleet.Client = client
	c.nodes[i], err = c.fleet.Start(ctx, nodeID(i+1))
	return err
}

func runs(n *fleet.Node) bool { return n.Supervisor.Running() && n.Worker.Running() }

func (c *campaign) allRun() bool {
	return !slices.ContainsFunc(c.nodes[:], func(n *fleet.Node) bool { return !runs(n) })
}

// rest waits until a time has passed since a moment.
func (c *campaign) rest(since time.Time, d time.Duration) {
	for time.Since(since) < d && c.ctx.Err() == nil {
		c.tick()
	}
}

func (c card) String() string {
	if c.node != 0 {
		return c.name + " (" + nodeID(c.node) + ")"
	}
	return c.name
}
