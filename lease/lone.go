package lease

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// Separate etcds can have one cluster ID, because etcd derives it from the first members' peer URLs: packages that have
// started with the default URL, a first member that has lost its data, or a member with --force-new-cluster. Each of
// them lists only itself. So a lone member counts as a cluster of its own, and all other lists are equal, whatever they
// contain.
//
// A cluster that grows from one member, or shrinks to one, gets a new identity. This file tells that from a second
// cluster: no member has the old identity any longer.

// clusterIdentity tells etcd clusters apart.
type clusterIdentity struct {
	id   uint64 // 0 if the server names none, as a learner or a proxy does
	lone string // the name and client URLs of the only member; empty if there are more, or if the list is secret
}

func (c clusterIdentity) String() string {
	if c.lone == "" {
		return fmt.Sprintf("%x", c.id)
	}
	return fmt.Sprintf("%x (only member: %s)", c.id, c.lone)
}

// sighting is what a server says of itself without a login.
type sighting struct {
	cluster  clusterIdentity
	memberID uint64
	rev      int64
	secret   bool // the member list needs a login
}

// fetchSighting asks the server at conn for its cluster. It needs neither a leader nor a login, which would cost etcd a
// password hash. The error is one of the transport.
func fetchSighting(ctx context.Context, conn grpc.ClientConnInterface) (sighting, error) {
	var lone string
	listed := make(chan error, 1)
	go func() {
		var err error
		lone, err = fetchLoneMember(ctx, conn)
		listed <- err
	}()
	header, err := fetchLocalHeader(ctx, conn)
	listErr := <-listed
	switch {
	case isTransportError(err):
		return sighting{}, err
	case header.GetClusterId() == 0:
		return sighting{}, nil
	case isTransportError(listErr):
		return sighting{}, listErr
	}
	return sighting{clusterIdentity{header.ClusterId, lone}, header.MemberId, header.Revision, listErr != nil}, nil
}

// fetchLocalHeader returns the header of the response to a request for a watch, with the revision that the member has
// applied. That is the only such response that needs neither a leader nor a login: a denied watch has the header too.
func fetchLocalHeader(ctx context.Context, conn grpc.ClientConnInterface) (*pb.ResponseHeader, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	remote, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return nil, err
	}
	// Recv reports any error of Send.
	_ = remote.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte{0}}}})
	response, err := remote.Recv()
	return response.GetHeader(), err
}

// fetchLoneMember returns clusterIdentity.lone from the server's own copy of the member list.
func fetchLoneMember(ctx context.Context, conn grpc.ClientConnInterface) (string, error) {
	list, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{})
	if members := list.GetMembers(); len(members) == 1 && members[0].ID == list.GetHeader().GetMemberId() {
		return members[0].Name + " at " + strings.Join(members[0].ClientURLs, ","), nil
	}
	return "", err
}

// errListsUnsettled means that a member's list differs from the store's, and that it is unknown why.
var errListsUnsettled = errors.New("etcd's members are changing, or some don't respond")

// admitConnection returns an error unless conn, on which seen was recorded, leads to the store's cluster. It blocks
// only if the member list alone differs.
func (m *member) admitConnection(ctx context.Context, conn *connection, seen sighting) error {
	chosen := m.store.choice.cluster.Load()
	switch {
	case chosen == nil || seen.cluster.id != chosen.id:
		return m.checkClusterID(seen.cluster.id)
	case seen.cluster == *chosen:
		return nil
	case chosen.lone != "" && len(m.store.currentMembers()) == 1: // a container gets a new address at each start
		return nil
	}
	return m.judgeOtherList(ctx, conn, chosen)
}

// judgeOtherList decides about a connection whose member list doesn't fit chosen. The store takes on the new identity
// if its cluster has grown or shrunk, and refuses a second cluster.
func (m *member) judgeOtherList(ctx context.Context, conn *connection, chosen *clusterIdentity) error {
	s := m.store
	highest := s.restore.highestRevision()
	seen, err := conn.identifyAgain(ctx)
	if err != nil || seen.cluster == *chosen {
		return err
	}
	if seen.cluster.id != chosen.id {
		return m.checkClusterID(seen.cluster.id)
	}
	// A member that survives the others may lack their last writes. One that lacks half of all has lost its data.
	if s.choice.isRefused(seen.cluster) || seen.cluster.lone != "" && 2*seen.rev <= highest {
		return m.refuseCluster(seen.cluster, chosen)
	}
	// m is asked too, unless conn is its connection for requests: another one may lead to another server.
	isAsked := func(other *member) bool { return other.requests.current() == conn }
	unasked := slices.DeleteFunc(slices.Clone(s.currentMembers()), isAsked)
	ballots := s.fetchCurrentBallots(ctx, unasked, ballot{member: m, sighting: seen})
	isRemoved := ballots[len(ballots)-1].cluster.id == 0
	if !isRemoved && slices.ContainsFunc(ballots, func(b ballot) bool { return b.cluster == *chosen }) {
		return m.refuseCluster(seen.cluster, chosen)
	}
	if isRemoved || ctx.Err() != nil || slices.ContainsFunc(ballots, func(b ballot) bool { return b.slow }) {
		return errListsUnsettled
	}
	if !s.choice.replace(chosen, seen.cluster) {
		return m.admitConnection(ctx, conn, seen)
	}
	return nil
}

// fetchCurrentBallots returns a ballot for each of members from a new request, followed by those that the caller has. A
// member that has been removed, and has not noticed yet, names no cluster.
func (s *Store) fetchCurrentBallots(ctx context.Context, members []*member, known ...ballot) []ballot {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.DialTimeout)
	defer cancel()
	ballots := append(gatherBallots(members, func(m *member) ballot { return m.requests.fetchCurrentBallot(ctx) }), known...)
	return gatherBallots(ballots, func(b ballot) ballot {
		overtaken := b.cluster.lone == "" && slices.ContainsFunc(ballots, func(other ballot) bool {
			return other.cluster.lone != "" && other.cluster.id == b.cluster.id && other.rev >= b.rev
		})
		if overtaken && !b.member.requests.hasQuorum(ctx) {
			return ballot{member: b.member, slow: ctx.Err() != nil}
		}
		return b
	})
}

// fetchCurrentBallot is like fetchBallot, but always sends a request, and waits only briefly for a machine that is
// gone.
func (c *channel) fetchCurrentBallot(ctx context.Context) ballot {
	connecting, cancel := context.WithTimeout(ctx, minVoteGrace)
	defer cancel()
	c.awaitConnected(connecting)
	conn := c.acquire()
	defer c.release(conn)
	if conn.openSockets.Load() == 0 {
		return ballot{member: c.member}
	}
	seen, err := fetchSighting(ctx, conn)
	return ballot{member: c.member, sighting: seen, slow: err != nil && conn.openSockets.Load() > 0}
}

// hasQuorum reports whether a quorum confirms a read at c's member. etcd checks the login afterwards, so a denial is a
// confirmation too.
func (c *channel) hasQuorum(ctx context.Context) bool {
	conn := c.acquire()
	defer c.release(conn)
	_, err := pb.NewClusterClient(conn).MemberList(withRequestMetadata(ctx, ""), &pb.MemberListRequest{Linearizable: true})
	return err == nil || isRefusal(err)
}

// hasDifferentLists reports whether endpoints with one cluster ID have different identities.
func (t *tally) hasDifferentLists() bool {
	ids, voters := map[uint64]bool{}, t.groupVoters()
	for named := range voters {
		ids[named.id] = true
	}
	return len(ids) < len(voters)
}

// compareSecretLists returns an error if endpoints that name the same member have different lists behind a login. Later
// sockets could not be told apart, so no majority helps. The members of a healthy cluster cost no login here.
func (s *Store) compareSecretLists(t *tally, chosen clusterIdentity) error {
	namesakes := slices.DeleteFunc(slices.Clone(t.ballots), func(b ballot) bool {
		return !b.secret || b.cluster != chosen ||
			!slices.ContainsFunc(t.ballots, func(other ballot) bool { return other.member != b.member && other.memberID == b.memberID })
	})
	revealed := &tally{len(namesakes), gatherBallots(namesakes, s.revealBallot)}
	if len(revealed.groupVoters()) > 1 {
		return revealed.explainTie()
	}
	return nil
}

// revealBallot returns b with the member list that a login shows, or a ballot that names no cluster.
func (s *Store) revealBallot(b ballot) ballot {
	ctx, cancel := s.withRequestTimeout(s.ctx)
	defer cancel()
	conn := b.member.requests.acquire()
	defer b.member.requests.release(conn)
	token, err := s.account.logIn(ctx, pb.NewAuthClient(conn))
	if err == nil {
		b.cluster.lone, err = fetchLoneMember(withToken(ctx, token), conn)
	}
	if err != nil {
		return ballot{member: b.member}
	}
	return b
}
