//go:build linux

package campaign

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/test/recorder"
)

// The checks. broken.go has a build for each that must fail it.
const (
	checkHeldTwice = "no resource is held twice"
	checkLocks     = "a lock has one holder at a time"
	checkFrozen    = "a holder that was frozen sends nothing, and hangs up on waking"
	checkEpochs    = "epochs only grow"
	checkCalm      = "all is held again in time"
	checkTrust     = "all is let go before the TTL is over"
	checkLeaks     = "no process grows"
	checkLinear    = "operations on claims are linearizable"
	checkAccount   = "every change is accounted for"
	checkLogs      = "no node panics or races"
)

// violation is a promise that was broken.
type violation struct {
	check string
	err   error
}

// judge gathers violations. Its methods are for the test's goroutine.
type judge struct {
	violations []violation
	frozen     map[string][]freeze // by node
	excused    int                 // overlaps that a frozen node can't help
	told       int                 // overlaps looked into
}

// freeze is a time in which a node stood still.
type freeze struct{ from, woken time.Time }

// waking is how long after it was woken up a node may take to hang up.
const waking = 5 * time.Second

func newJudge() *judge { return &judge{frozen: map[string][]freeze{}} }

func (j *judge) violated(check string, err error) {
	j.violations = append(j.violations, violation{check, err})
}

func (j *judge) broken() []violation { return j.violations }

func (j *judge) froze(node string) { j.frozen[node] = append(j.frozen[node], freeze{from: time.Now()}) }
func (j *judge) woke(node string)  { j.frozen[node][len(j.frozen[node])-1].woken = time.Now() }

// hear judges what the recorder has seen since it was heard last, once every node that was frozen has been awake for a
// while. holder names the node that an epoch of a resource belonged to.
func (j *judge) hear(r recorder.Record, holder func(resource string, epoch int64) string) {
	ended := map[string]recorder.Conn{}
	for _, c := range r.Conns {
		ended[connection(c)] = c
	}
	for _, o := range r.Overlaps[j.told:] {
		node := holder(o.Older.Resource, o.Older.Epoch)
		f, excused := j.excuse(node, o)
		end := ended[connection(o.Older)]
		switch {
		case !excused:
			j.violated(checkHeldTwice, fmt.Errorf("%s: node %s connected though node %s was connected: %+v",
				o.Newer.Resource, holder(o.Newer.Resource, o.Newer.Epoch), node, o))
		case end.Received != o.Older.Received:
			j.violated(checkFrozen, fmt.Errorf("%s: node %s was frozen and replaced, and sent %d bytes more",
				o.Older.Resource, node, end.Received-o.Older.Received))
		case end.Open() || end.Closed.After(f.woken.Add(waking)):
			j.violated(checkFrozen, fmt.Errorf("%s: node %s was woken up at %v and hung up at %v", o.Older.Resource, node, f.woken, end.Closed))
		default:
			j.excused++
		}
	}
	j.told = len(r.Overlaps)
}

// connection tells the connections of a record apart.
func connection(c recorder.Conn) string {
	return fmt.Sprintf("%s %d %d", c.Resource, c.Epoch, c.Opened.UnixNano())
}

// excuse tells whether the older of two connections belonged to a node that was frozen, or had just been woken up.
func (j *judge) excuse(node string, o recorder.Overlap) (freeze, bool) {
	for _, f := range j.frozen[node] {
		if o.Newer.Opened.After(f.from) && o.Newer.Opened.Before(f.woken.Add(waking)) && o.Older.Opened.Before(f.from) && o.Newer.Epoch > o.Older.Epoch {
			return f, true
		}
	}
	return freeze{}, false
}

// hearEpochs judges the epochs of all that the recorder has seen. During a cut a dial may have arrived whose answer was
// lost; it is repeated under its epoch, by the runner whose epoch it is.
func (j *judge) hearEpochs(r recorder.Record, cutOff func(c recorder.Conn) bool) {
	for _, c := range r.Stale {
		j.violated(checkEpochs, fmt.Errorf("%s: epoch %d came after a higher one", c.Resource, c.Epoch))
	}
	for _, c := range r.Repeated {
		if !cutOff(c) {
			j.violated(checkEpochs, fmt.Errorf("%s: epoch %d came twice", c.Resource, c.Epoch))
		}
	}
	if r.Unfenced > 0 {
		j.violated(checkEpochs, fmt.Errorf("%d connections came without an epoch", r.Unfenced))
	}
}

const (
	// gap is how long a resource may be without a connection, or have one that it should not have, and all still count
	// as calm: as long as a planned move takes on a busy machine.
	gap = 500 * time.Millisecond
	// steady is how long it must have been calm.
	steady = time.Second
)

// untilCalm returns once it has been calm for a while, and for at least as long as least since a moment. What takes
// longer than bound counts as a violation, and is waited for no longer.
func (c *campaign) untilCalm(what string, since time.Time, least, bound time.Duration) error {
	bound *= c.stretch
	took, err := c.calmAfter(since, least, bound)
	if err != nil {
		err = fmt.Errorf("after %s: not within %v: %w", what, bound, err)
		c.violated(checkCalm, err)
		return err
	}
	c.say("calm %v after %s (bound %v)", took.Round(10*time.Millisecond), what, bound)
	return nil
}

// calmAfter returns how long after a moment it was last not calm.
func (c *campaign) calmAfter(since time.Time, least, bound time.Duration) (took time.Duration, err error) {
	clear(c.since)
	c.looked = since
	for {
		trouble := c.trouble()
		now := time.Since(since)
		if trouble != nil {
			took = now
		}
		switch {
		case trouble != nil && now > bound:
			return took, trouble
		case now-took >= steady && now >= least:
			return took, nil
		case c.ctx.Err() != nil:
			return took, c.ctx.Err()
		}
		c.tick()
	}
}

// trouble says what isn't as it should be, and hasn't been for longer than a gap.
func (c *campaign) trouble() error {
	ctx, cancel := context.WithTimeout(c.ctx, patience)
	defer cancel()
	client, err := c.well()
	if err != nil {
		return err
	}
	c.fleet.Client = client
	claims, err := c.fleet.Claims(ctx)
	if err != nil {
		return err
	}
	wrong := map[string]string{}
	for _, id := range c.base() {
		wrong[id] = fmt.Sprintf("it has no connection; its claim is %+v", claims[key(id)])
	}
	for _, conn := range c.shown() {
		claim, claimed := claims[key(conn.Resource)]
		switch _, ours := wrong[conn.Resource]; {
		case claimed && claim.Epoch == conn.Epoch && ours:
			delete(wrong, conn.Resource)
		default:
			wrong[conn.Resource] = fmt.Sprintf("it has a connection under epoch %d, and its claim is %+v", conn.Epoch, claim)
		}
	}
	return c.lasting(wrong)
}

// lasting tells of what has been wrong for longer than a gap: since it was last seen not to be.
func (c *campaign) lasting(wrong map[string]string) error {
	now := time.Now()
	maps.DeleteFunc(c.since, func(id string, _ time.Time) bool { _, still := wrong[id]; return !still })
	var errs []error
	for _, id := range slices.Sorted(maps.Keys(wrong)) {
		if c.since[id].IsZero() {
			c.since[id] = c.looked
		}
		if now.Sub(c.since[id]) > gap {
			errs = append(errs, fmt.Errorf("%s: %s", id, wrong[id]))
		}
	}
	c.looked = now
	if len(errs) > 5 {
		errs = append(errs[:5], fmt.Errorf("and %d more", len(errs)-5))
	}
	return errors.Join(errs...)
}

// well returns a client of a member that is well.
func (c *campaign) well() (*clientv3.Client, error) {
	for i, client := range c.clients {
		if !c.ill[i] {
			return client, nil
		}
	}
	return nil, errors.New("no member of etcd is well")
}

// leak is by how much a process may be larger than it should be: connections to etcd come and go, and have goroutines
// and descriptors too, some tens of them. A leak in what faults set off grows with every hand.
const leak = 60

// size is what a process has of what can leak.
type size struct{ goroutines, descriptors float64 }

// sizes are how large a node's process is that holds nothing, and what each resource costs it.
type sizes struct{ bare, each size }

// empty measures the nodes while they hold nothing.
func (s *sizes) empty(c *campaign) error {
	for i := range c.nodes {
		now, err := sizeOf(c, i)
		if err != nil {
			return err
		}
		s.bare.goroutines = max(s.bare.goroutines, now.goroutines)
		s.bare.descriptors = max(s.bare.descriptors, now.descriptors)
	}
	return nil
}

// measure finds out what a resource costs, now that all are held.
func (s *sizes) measure(c *campaign) error {
	claims, err := c.claims()
	if err != nil {
		return err
	}
	held := map[string]float64{}
	for _, claim := range claims {
		held[claim.Node]++
	}
	for i := range c.nodes {
		full, err := sizeOf(c, i)
		if err != nil {
			return err
		}
		n := c.nodes[i]
		if held[n.ID] > 0 {
			s.each.goroutines = max(s.each.goroutines, (full.goroutines-s.bare.goroutines)/held[n.ID])
			s.each.descriptors = max(s.each.descriptors, (full.descriptors-s.bare.descriptors)/held[n.ID])
		}
	}
	c.say("a node has %.0f goroutines and %.0f descriptors, and for each resource %.1f and %.1f",
		s.bare.goroutines, s.bare.descriptors, s.each.goroutines, s.each.descriptors)
	return nil
}

// check compares every process with what it should be. What faults have left may take a while to go.
func (s *sizes) check(c *campaign) {
	deadline := time.Now().Add(2 * slack)
	for {
		err := s.grown(c)
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			c.violated(checkLeaks, err)
			return
		}
		c.tick()
	}
}

func (s *sizes) grown(c *campaign) error {
	claims, err := c.claims()
	if err != nil {
		return err
	}
	held := map[string]float64{}
	for _, claim := range claims {
		held[claim.Node]++
	}
	for i := range c.nodes {
		now, err := sizeOf(c, i)
		if err != nil {
			return err
		}
		n := c.nodes[i]
		most := size{
			s.bare.goroutines + held[n.ID]*s.each.goroutines + leak,
			s.bare.descriptors + held[n.ID]*s.each.descriptors + leak,
		}
		if now.goroutines > most.goroutines || now.descriptors > most.descriptors {
			return fmt.Errorf("node %s (pid %d) holds %.0f resources and has %.0f goroutines and %.0f descriptors; %.0f and %.0f are the most",
				n.ID, n.Worker.PID, held[n.ID], now.goroutines, now.descriptors, most.goroutines, most.descriptors)
		}
	}
	return nil
}

// sizeOf asks a node, which may have to start again before it answers: on a busy machine leases run out at any time.
func sizeOf(c *campaign, i int) (size, error) {
	for deadline := time.Now().Add(insists); ; c.tick() {
		if err := c.keepUp(); err != nil {
			return size{}, err
		}
		m, err := c.nodes[i].Metrics(c.ctx)
		if err == nil || time.Now().After(deadline) {
			return size{m["go_goroutines"], m["process_open_fds"]}, err
		}
	}
}
