package lease

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
)

// The endpoints may belong to different etcd clusters: one has a wrong address, or a member has lost its disk and has
// started as a cluster of its own. Each cluster would grant every lock once. So a store chooses the cluster that most
// configured endpoints name, and treats an endpoint of any other, a foreign one, as if it were down. Clusters differ
// in their ID, or in their member list (lone.go).
//
// The store keeps its cluster while any endpoint has it, and also while most endpoints are down: that is an outage, in
// which other processes may still hold their leases. It changes only when most endpoints name another cluster and none
// names its own, as after a restore.

// ErrClustersDiffer means that an endpoint belongs to another etcd cluster than the one in use, or that no cluster is
// used because none has more endpoints than every other.
var ErrClustersDiffer = errors.New("the endpoints belong to different etcd clusters")

// foreignAdvice ends every error that matches ErrClustersDiffer.
const foreignAdvice = "correct the endpoints, or stop the member that has started as an etcd of its own; " +
	"see https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdmemberlost"

const (
	// voteHedgeDelay is how long a vote waits for a bare majority of the endpoints before it asks the others. Usually
	// that saves etcd a handshake for each command.
	voteHedgeDelay = 50 * time.Millisecond
	// minVoteGrace is the shortest time for which a vote waits for half of the endpoints, once the other half agree.
	minVoteGrace = 250 * time.Millisecond
)

// clusterChoice is the cluster that a store uses.
type clusterChoice struct {
	cluster atomic.Pointer[clusterIdentity] // nil until a cluster is chosen
	refused sync.Map                        // has a key for each clusterIdentity that was found foreign

	mu   sync.Mutex // guards vote, and its addition to Store.work
	vote *vote      // in progress; nil if there is none
}

// replace changes the cluster from old to next, and reports whether it was still old.
func (c *clusterChoice) replace(old *clusterIdentity, next clusterIdentity) bool {
	defer c.refused.Clear()
	return c.cluster.CompareAndSwap(old, &next)
}

func (c *clusterChoice) isRefused(named clusterIdentity) bool {
	_, refused := c.refused.Load(named)
	return refused
}

// vote is one attempt to choose or change the cluster, shared by all calls that wait for it.
type vote struct {
	done chan struct{}
	err  error // why no cluster was chosen; set before done is closed
}

// awaitChoice returns nil once the store has a cluster. Without one, it waits for a vote, and returns why that has
// failed.
func (s *Store) awaitChoice(ctx context.Context) error {
	if s.choice.cluster.Load() != nil {
		return nil
	}
	v := s.startVote()
	if v == nil {
		return ErrClosed
	}
	select {
	case <-v.done:
		return v.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// firstMember returns the member at which a request begins. The first request waits for the vote, so that it skips a
// dead endpoint. The only error is that of a tie; the request itself explains any other failure better.
func (s *Store) firstMember(ctx context.Context) (*member, error) {
	if err := s.awaitChoice(ctx); errors.Is(err, ErrClustersDiffer) {
		return nil, err
	}
	return s.preferred.Load(), nil
}

// startVote returns the vote in progress, and starts one if there is none. It returns nil if the store is closed.
func (s *Store) startVote() *vote {
	s.choice.mu.Lock()
	defer s.choice.mu.Unlock()
	if s.choice.vote != nil || s.ctx.Err() != nil {
		return s.choice.vote
	}
	v := &vote{done: make(chan struct{})}
	s.choice.vote = v
	s.work.Go(func() {
		defer close(v.done)
		if s.choice.cluster.Load() == nil {
			v.err = s.chooseCluster()
		} else {
			s.reviewCluster()
		}
		s.choice.mu.Lock()
		defer s.choice.mu.Unlock()
		s.choice.vote = nil
	})
	return v
}

// checkClusterID returns an error if m has responded with the ID of a foreign cluster. It doesn't block.
func (m *member) checkClusterID(id uint64) error {
	chosen := m.store.choice.cluster.Load()
	if id == 0 || chosen == nil || id == chosen.id {
		return nil
	}
	return m.refuseCluster(clusterIdentity{id: id}, chosen)
}

// refuseCluster returns the error for a foreign cluster at m. It logs that once, and has the choice reviewed.
func (m *member) refuseCluster(foreign clusterIdentity, chosen *clusterIdentity) error {
	m.store.choice.refused.Store(foreign, nil)
	m.store.startVote()
	err := fmt.Errorf("%w: %s has the cluster ID %s, and this process uses %s; %s", ErrClustersDiffer, m.endpoint, foreign, chosen, foreignAdvice)
	if last := m.foreign.Swap(&foreign); last == nil || *last != foreign {
		m.store.cfg.Log.Warn("ignoring an endpoint of another etcd cluster", "err", err)
	}
	return err
}

// ballot is the response of one endpoint to a vote.
type ballot struct {
	sighting // zero if the endpoint has named no cluster
	member   *member
	slow     bool // the endpoint has accepted a connection, but has not responded in time
}

// fetchBallot asks the endpoint of c for its cluster. It sends nothing if the connection has been identified.
func (c *channel) fetchBallot(ctx context.Context) ballot {
	ctx, cancel := context.WithTimeout(ctx, c.member.store.cfg.DialTimeout)
	defer cancel()
	conn, seen, err := c.acquireIdentified(ctx)
	if err != nil {
		return ballot{member: c.member, slow: codeOf(err) != codes.Unavailable && c.current().openSockets.Load() > 0}
	}
	c.release(conn)
	return ballot{member: c.member, sighting: seen}
}

// chooseCluster makes the store's first choice, and prefers a member of that cluster.
func (s *Store) chooseCluster() error {
	t := s.collectBallots()
	if t.hasDifferentLists() { // a list may have changed since its socket was identified
		members := s.configuredMembers()
		t = &tally{len(members), s.fetchCurrentBallots(s.ctx, members)}
	}
	chosen, err := t.decide()
	if err == nil {
		err = s.compareSecretLists(t, chosen)
	}
	if err != nil {
		return err
	}
	if voters := t.groupVoters()[chosen]; !slices.Contains(voters, s.preferred.Load()) {
		s.preferred.Store(voters[rand.IntN(len(voters))])
	}
	s.choice.cluster.Store(&chosen)
	return nil
}

// collectBallots asks the configured endpoints, beginning at the preferred one. It returns as soon as the missing
// ballots can't change the result, or when it has waited for them long enough.
func (s *Store) collectBallots() *tally {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	unasked := s.configuredMembers()
	first := max(0, slices.Index(unasked, s.preferred.Load()))
	unasked = slices.Concat(unasked[first:], unasked[:first])
	t, ballots, began := &tally{endpoints: len(unasked)}, make(chan ballot, len(unasked)), time.Now()
	ask := func(n int) {
		for _, m := range unasked[:n] {
			asking.Go(func() { ballots <- m.requests.fetchBallot(ctx) })
		}
		unasked = unasked[n:]
	}
	ask(t.endpoints/2 + 1)
	askOthers := time.After(voteHedgeDelay)
	var giveUp <-chan time.Time
	for !t.isSettled() {
		select {
		case b := <-ballots:
			t.ballots = append(t.ballots, b)
			if b.cluster.id == 0 || len(t.groupVoters()) > 1 {
				ask(len(unasked))
			}
			if _, votes, _ := t.rank(); giveUp == nil && 2*votes == t.endpoints {
				giveUp = time.After(max(minVoteGrace, 3*time.Since(began))) // on a slow network, all ballots are late
			}
		case <-askOthers:
			ask(len(unasked))
		case <-giveUp:
			return t
		}
	}
	return t
}

// reviewCluster changes to the cluster that most configured endpoints name, unless any connection still leads to the
// current one. It checks all three channels, because those to a load balancer may lead to different members.
func (s *Store) reviewCluster() {
	var requests, others []*channel
	for _, m := range s.currentMembers() {
		requests, others = append(requests, m.requests), append(others, m.keepalives, m.watches)
	}
	current, t := s.choice.cluster.Load(), &tally{endpoints: len(s.configuredMembers())}
	isCurrent := func(b ballot) bool { return b.cluster == *current }
	for _, b := range s.fetchBallots(requests) {
		if isCurrent(b) {
			return
		}
		if b.member.configured.Load() {
			t.ballots = append(t.ballots, b)
		}
	}
	next, votes, _ := t.rank()
	if 2*votes <= t.endpoints || slices.ContainsFunc(s.fetchBallots(others), isCurrent) || !s.choice.replace(current, next) {
		return
	}
	s.cfg.Log.Warn("etcd was restored or replaced; using the cluster that most endpoints name",
		"cluster", next.String(), "previous", current.String())
	if next.id == current.id {
		s.restore.reportChange(current, &next)
	}
	s.reconnects.notify()
}

// fetchBallots returns a ballot for each channel.
func (s *Store) fetchBallots(channels []*channel) []ballot {
	return gatherBallots(channels, func(c *channel) ballot { return c.fetchBallot(s.ctx) })
}

// gatherBallots calls ask for all items concurrently, and returns the ballots in the order of the items.
func gatherBallots[T any](items []T, ask func(T) ballot) []ballot {
	ballots := make([]ballot, len(items))
	var asking sync.WaitGroup
	for i, item := range items {
		asking.Go(func() { ballots[i] = ask(item) })
	}
	asking.Wait()
	return ballots
}

// tally counts the ballots of a vote.
type tally struct {
	endpoints int
	ballots   []ballot
}

// groupVoters returns the members that have named each cluster.
func (t *tally) groupVoters() map[clusterIdentity][]*member {
	voters := map[clusterIdentity][]*member{}
	for _, b := range t.ballots {
		if b.cluster.id != 0 {
			voters[b.cluster] = append(voters[b.cluster], b.member)
		}
	}
	return voters
}

// listSlow returns the members whose ballots are slow.
func (t *tally) listSlow() (slow []*member) {
	for _, b := range t.ballots {
		if b.slow {
			slow = append(slow, b.member)
		}
	}
	return slow
}

// rank returns a cluster with the most votes, their number, and its lead over the next cluster.
func (t *tally) rank() (first clusterIdentity, votes, lead int) {
	second := 0
	for named, voters := range t.groupVoters() {
		if len(voters) > votes {
			first, votes, second = named, len(voters), votes
		} else {
			second = max(second, len(voters))
		}
	}
	return first, votes, votes - second
}

// isSettled reports whether the missing ballots can't change the result.
func (t *tally) isSettled() bool {
	_, _, lead := t.rank()
	missing := t.endpoints - len(t.ballots)
	return missing == 0 || lead > missing
}

// errNoVotes means that no endpoint has named its cluster.
var errNoVotes = errors.New("no endpoint has named its etcd cluster")

// decide returns the cluster that most endpoints name. Endpoints that are down don't count. Slow ones do, because a
// stalled etcd must not lose the vote to an idle foreign member.
func (t *tally) decide() (clusterIdentity, error) {
	first, votes, lead := t.rank()
	slow := t.listSlow()
	switch {
	case votes == 0:
		return clusterIdentity{}, errNoVotes
	case lead == 0:
		return clusterIdentity{}, t.explainTie()
	case len(slow) > votes:
		return clusterIdentity{}, fmt.Errorf("most endpoints accept connections but don't respond: %s", joinEndpoints(slow))
	}
	return first, nil
}

// explainTie returns an error that names each cluster and its endpoints.
func (t *tally) explainTie() error {
	var clusters []string
	for named, voters := range t.groupVoters() {
		clusters = append(clusters, fmt.Sprintf("%s at %s", named, joinEndpoints(voters)))
	}
	slices.Sort(clusters)
	return fmt.Errorf("%w, and none has a majority: %s; %s", ErrClustersDiffer, strings.Join(clusters, "; "), foreignAdvice)
}

// joinEndpoints returns the endpoints of members, sorted and separated by commas.
func joinEndpoints(members []*member) string {
	var endpoints []string
	for _, m := range members {
		endpoints = append(endpoints, m.endpoint)
	}
	slices.Sort(endpoints)
	return strings.Join(endpoints, ", ")
}
