package lease

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
)

// The store uses the configured endpoints and those in etcd's own member list. etcd's machines get replaced one by one,
// so a program that knew only the original endpoints would end up cut off from a healthy etcd. An advertised address
// may be unreachable from here or refer to another machine, so it is added only if the expected member responds there.

// currentMembers returns the members in use. The slice is immutable; a change replaces it.
func (s *Store) currentMembers() []*member { return *s.members.Load() }

// configuredMembers returns the members that Config.Endpoints lists.
func (s *Store) configuredMembers() []*member {
	s.membersMu.Lock()
	defer s.membersMu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.currentMembers()), func(m *member) bool { return !m.configured.Load() })
}

// nextMember returns the member after m in round-robin order, or the first member if m has been dropped.
func (s *Store) nextMember(m *member) *member {
	all := s.currentMembers()
	return all[(slices.Index(all, m)+1)%len(all)]
}

// Reload applies the settings that may change at run time: endpoints, user, password, and the names and contents of the
// certificate files. Invalid settings change nothing. A login that etcd refuses is not an error: the previous login is
// used until etcd accepts the new one, so etcd and the settings may be changed in either order.
func (s *Store) Reload(cfg Config) error {
	if err := cfg.Validate(); err != nil {
		return fmt.Errorf("%w; the previous settings stay in use", err)
	}
	to, err := cfg.parseEndpoint(cfg.Endpoints[0])
	if err != nil {
		return err
	}
	if to.secure != (s.tls != nil) {
		return errors.New("reload etcd's settings: enabling or disabling TLS takes a restart; the previous settings stay in use")
	}
	if s.tls != nil {
		cfg.Log = s.cfg.Log
		s.tls.cfg.Store(&cfg)
		if err := s.ReloadTLS(); err != nil {
			return err
		}
	}
	if s.account.setIdentity(identity{cfg.User, cfg.Password}) {
		for _, m := range s.currentMembers() {
			m.login.reset()
		}
	}
	return s.setEndpoints(cfg.Endpoints)
}

// setEndpoints replaces the configured endpoints. A formerly configured endpoint is dropped later, unless etcd lists
// it.
func (s *Store) setEndpoints(endpoints []string) error {
	s.membersMu.Lock()
	defer s.membersMu.Unlock()
	next := slices.Clone(s.currentMembers())
	for _, m := range next {
		m.configured.Store(slices.Contains(endpoints, m.endpoint))
	}
	for _, endpoint := range endpoints {
		if slices.ContainsFunc(next, func(m *member) bool { return m.endpoint == endpoint }) {
			continue
		}
		m, err := s.newMember(endpoint)
		if err != nil {
			return err
		}
		m.configured.Store(true)
		next = append(next, m)
	}
	s.members.Store(&next)
	select {
	case s.wakeMonitor <- struct{}{}:
	default:
	}
	return nil
}

// Endpoints returns the endpoints in use: the configured ones, and those discovered from etcd's member list.
func (s *Store) Endpoints() (all []string) {
	for _, m := range s.currentMembers() {
		all = append(all, m.endpoint)
	}
	return all
}

// EndpointErrors returns an entry for each endpoint in use: nil if it worked at the last poll or Check, and otherwise
// the reason, which matches ErrClustersDiffer for an endpoint of another cluster. With Config.TendEvery, members that
// etcd lists and that don't respond have entries too. An endpoint whose last TLS handshake was refused, by either side,
// has that error even while its open connections work. EndpointErrors doesn't block.
func (s *Store) EndpointErrors() map[string]error {
	polled := s.endpointErrors.Load()
	if polled == nil {
		return nil
	}
	errs := maps.Clone(*polled)
	for _, m := range s.currentMembers() {
		if err, ok := errs[m.endpoint]; ok && err == nil {
			errs[m.endpoint] = m.tls.lastRefusal()
		}
	}
	return errs
}

// monitorEtcd polls etcd's alarms and member list, and adds and drops members, until the store is closed.
func (s *Store) monitorEtcd() {
	ticker := time.NewTicker(s.cfg.TendEvery)
	defer ticker.Stop()
	var listed []*pb.Member
	for round := s.beginHandshakeRound(); ; {
		select {
		case <-s.ctx.Done():
			return
		case <-ticker.C:
		case <-s.wakeMonitor:
		}
		s.repeatHandshakes(s.ctx, s.selectDueMembers(&round))
		s.refreshAlarm(s.ctx)
		answer, err := s.listMembers(s.ctx)
		if err == nil {
			listed = answer.Members
		}
		working, errs := s.identifyMembers(s.ctx, s.currentMembers())
		s.addListedMembers(s.ctx, listed, working, errs)
		s.endpointErrors.Store(&errs)
		if err == nil {
			s.dropUnlistedMembers(listed, working)
		}
	}
}

// listMembers reads etcd's member list linearizably, and records it for MemberURLs.
func (s *Store) listMembers(ctx context.Context) (*pb.MemberListResponse, error) {
	answer, err := hedge(ctx, s, "check", slowHedgeDelay, func(ctx context.Context, m *member) (*pb.MemberListResponse, error) {
		return m.listMembers(ctx, true)
	})
	if err == nil {
		s.lastList.Store(&memberList{answer.Members, Boottime()})
	}
	return answer, err
}

// memberList is etcd's member list, and the time at which it was received.
type memberList struct {
	members []*pb.Member
	at      cluster.Instant
}

// MemberURLs returns the client and peer URLs of all members that etcd lists, including learners and members that have
// not started. It sends a request only if the last list is older than twice Config.TendEvery. If that request fails, it
// returns the error together with the URLs of the last list.
func (s *Store) MemberURLs(ctx context.Context) (urls []string, err error) {
	if last := s.lastList.Load(); last == nil || Boottime().Sub(last.at) >= 2*s.cfg.TendEvery {
		_, err = s.listMembers(ctx)
	}
	if last := s.lastList.Load(); last != nil {
		for _, m := range last.members {
			urls = slices.Concat(urls, m.ClientURLs, m.PeerURLs)
		}
	}
	return urls, s.wrapError("list etcd's members", err)
}

// identifyMembers updates the ID of each member. It returns the members that respond, and the result by endpoint.
func (s *Store) identifyMembers(ctx context.Context, members []*member) (working []*member, errs map[string]error) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.DialTimeout)
	defer cancel()
	results := make([]error, len(members))
	var asking sync.WaitGroup
	for i, m := range members {
		asking.Go(func() {
			answer, err := m.listMembers(ctx, false)
			if results[i] = err; err == nil {
				m.id.Store(answer.GetHeader().GetMemberId()) // a grpc-proxy responds without a header
			}
		})
	}
	asking.Wait()
	errs = map[string]error{}
	for i, m := range members {
		if errs[m.endpoint] = results[i]; results[i] == nil {
			working = append(working, m)
		}
	}
	return working, errs
}

// errListedOnly is the entry in EndpointErrors of a member that could not be added.
var errListedOnly = errors.New("etcd lists the member, but it doesn't respond")

// addListedMembers adds each listed voting member that is not among working, at its first usable client URL. It records
// in errs those that it can't add, but only if another member responds at its advertised address. Otherwise these
// addresses may be unreachable from here, as behind NAT.
func (s *Store) addListedMembers(ctx context.Context, listed []*pb.Member, working []*member, errs map[string]error) {
	reachable := slices.ContainsFunc(working, func(m *member) bool { return isListed(listed, m.endpoint) })
	for _, l := range listed {
		if l.IsLearner || slices.ContainsFunc(working, func(m *member) bool { return m.id.Load() == l.ID }) {
			continue
		}
		for _, endpoint := range l.ClientURLs {
			if s.tryAddMember(ctx, endpoint, l.ID) {
				break
			}
		}
		inUse := slices.ContainsFunc(s.currentMembers(), func(m *member) bool { return m.id.Load() == l.ID || isListed([]*pb.Member{l}, m.endpoint) })
		if first := slices.IndexFunc(l.ClientURLs, s.isUsableEndpoint); reachable && !inUse && first >= 0 {
			errs[l.ClientURLs[first]] = errListedOnly
		}
	}
}

// isListed reports whether one of the listed members advertises endpoint, whose scheme may be omitted.
func isListed(listed []*pb.Member, endpoint string) bool {
	return slices.ContainsFunc(listed, func(l *pb.Member) bool {
		return slices.ContainsFunc(l.ClientURLs, func(u string) bool { return u == endpoint || strings.HasSuffix(u, "://"+endpoint) })
	})
}

// tryAddMember adds endpoint if it is new and the member id of this cluster responds there. It reports whether it did.
func (s *Store) tryAddMember(ctx context.Context, endpoint string, id uint64) bool {
	if !s.isUsableEndpoint(endpoint) || slices.ContainsFunc(s.currentMembers(), func(m *member) bool { return m.endpoint == endpoint }) {
		return false
	}
	m, err := s.newMember(endpoint)
	if err != nil {
		return false
	}
	if working, _ := s.identifyMembers(ctx, []*member{m}); len(working) == 0 || m.id.Load() != id {
		m.close()
		return false
	}
	s.membersMu.Lock()
	defer s.membersMu.Unlock()
	s.members.Store(new(append(slices.Clone(s.currentMembers()), m)))
	s.cfg.Log.Info("discovered an etcd member", "endpoint", endpoint)
	return true
}

// isUsableEndpoint reports whether an advertised address has the right scheme and can refer to its member from here. A
// member without a configured address advertises localhost, and a process that listens there on another machine must
// not receive the password.
func (s *Store) isUsableEndpoint(endpoint string) bool {
	to, err := s.cfg.parseEndpoint(endpoint)
	if err != nil || to.secure != (s.tls != nil) {
		return false
	}
	return !isLocalEndpoint(endpoint) || slices.ContainsFunc(s.currentMembers(), func(m *member) bool { return isLocalEndpoint(m.endpoint) })
}

// isLocalEndpoint reports whether the host of endpoint is localhost, a loopback address or the unspecified address.
func isLocalEndpoint(endpoint string) bool {
	if !strings.Contains(endpoint, "://") {
		endpoint = "http://" + endpoint
	}
	u, err := url.Parse(endpoint)
	if err != nil {
		return false
	}
	ip := net.ParseIP(u.Hostname())
	return u.Hostname() == "localhost" || ip.IsLoopback() || ip.IsUnspecified()
}

// dropUnlistedMembers removes the members that are neither configured nor listed by etcd, as long as another working
// member remains.
func (s *Store) dropUnlistedMembers(listed []*pb.Member, working []*member) {
	s.membersMu.Lock()
	defer s.membersMu.Unlock()
	next := slices.Clone(s.currentMembers())
	for _, m := range s.currentMembers() {
		known := m.configured.Load() || isListed(listed, m.endpoint)
		others := slices.ContainsFunc(next, func(other *member) bool { return other != m && slices.Contains(working, other) })
		if known || !others {
			continue
		}
		next = slices.DeleteFunc(next, func(other *member) bool { return other == m })
		s.cfg.Log.Info("dropped an endpoint that etcd no longer lists", "endpoint", m.endpoint)
		s.work.Go(func() {
			_ = times.Sleep(s.ctx, s.cfg.RequestTimeout) // lets requests in flight finish
			m.close()
		})
	}
	s.members.Store(&next)
	if best := s.preferred.Load(); !slices.Contains(next, best) {
		s.preferred.CompareAndSwap(best, next[0])
	}
}
