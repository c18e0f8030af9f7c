package lease

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm/internal/times"
)

// The members that are asked are those that the operator has named and those that etcd itself lists. etcd's machines
// are replaced one after the other, and a program that knew only the first three would be cut off in the end, while
// etcd is well. What etcd lists are addresses that others may not be able to reach, or that mean another machine from
// here; so only what answers, and is the member that it should be, is added.

// all returns the members; the slice is replaced when they change, and never changed.
func (s *Store) all() []*member { return *s.members.Load() }

// after returns the next member in turn; the first one after a member that is gone.
func (s *Store) after(m *member) *member {
	all := s.all()
	return all[(slices.Index(all, m)+1)%len(all)]
}

// Reload takes in what of the settings may change while the program runs: endpoints, user, password, and the names and
// contents of the certificate files. What can't work leaves everything as it was. A login that etcd refuses is no
// error: the one before is used until etcd takes the new one, in whichever order the two are changed.
func (s *Store) Reload(cfg Config) error {
	if err := cfg.Validate(); err != nil {
		return fmt.Errorf("%w; the settings before stay in use", err)
	}
	to, err := cfg.parse(cfg.Endpoints[0])
	if err != nil {
		return err
	}
	if to.secure != (s.tls != nil) {
		return errors.New("reload etcd's settings: to begin or to end speaking TLS takes a restart; the settings before stay in use")
	}
	if s.tls != nil {
		cfg.Log = s.cfg.Log
		s.tls.cfg.Store(&cfg)
		if err := s.ReloadTLS(); err != nil {
			return err
		}
	}
	if s.account.change(identity{cfg.User, cfg.Password}) {
		for _, m := range s.all() {
			m.login.renew()
		}
	}
	return s.setEndpoints(cfg.Endpoints)
}

// setEndpoints makes endpoints those that the operator has named. Those named before go when etcd doesn't list them.
func (s *Store) setEndpoints(endpoints []string) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	next := slices.Clone(s.all())
	for _, m := range next {
		m.named.Store(slices.Contains(endpoints, m.endpoint))
	}
	for _, endpoint := range endpoints {
		if slices.ContainsFunc(next, func(m *member) bool { return m.endpoint == endpoint }) {
			continue
		}
		m, err := s.newMember(endpoint)
		if err != nil {
			return err
		}
		m.named.Store(true)
		next = append(next, m)
	}
	s.members.Store(&next)
	select {
	case s.nudge <- struct{}{}:
	default:
	}
	return nil
}

// Endpoints returns where etcd is asked: those of the configuration at first, and others as its members come and go.
func (s *Store) Endpoints() (all []string) {
	for _, m := range s.all() {
		all = append(all, m.endpoint)
	}
	return all
}

// tend follows etcd's list of members and its alarms until the store is closed.
func (s *Store) tend() {
	ticker := time.NewTicker(s.cfg.TendEvery)
	defer ticker.Stop()
	var listed []*pb.Member
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-ticker.C:
		case <-s.nudge:
		}
		s.tendAlarm(s.ctx)
		answer, err := s.memberList(s.ctx)
		if err == nil {
			listed = answer.Members
		}
		working := s.identify(s.ctx, s.all())
		s.add(s.ctx, listed, working)
		if err == nil {
			s.drop(listed, working)
		}
	}
}

// memberList reads etcd's list of its members.
func (s *Store) memberList(ctx context.Context) (*pb.MemberListResponse, error) {
	return ask(ctx, s, "check", slow, func(ctx context.Context, m *member) (*pb.MemberListResponse, error) {
		return m.list(ctx, true)
	})
}

// identify asks members who they are, and returns those that answer.
func (s *Store) identify(ctx context.Context, members []*member) (working []*member) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.DialTimeout)
	defer cancel()
	answered := make(chan *member, len(members))
	for _, m := range members {
		go func() {
			answer, err := m.list(ctx, false)
			if err != nil {
				answered <- nil
				return
			}
			m.id.Store(answer.GetHeader().GetMemberId()) // a grpc-proxy answers without a header
			m.cluster.Store(answer.GetHeader().GetClusterId())
			answered <- m
		}()
	}
	for range members {
		if m := <-answered; m != nil {
			working = append(working, m)
		}
	}
	return working
}

// add takes in members that etcd lists, that none of those who work is, and that can be reached from here.
func (s *Store) add(ctx context.Context, listed []*pb.Member, working []*member) {
	for _, l := range listed {
		if l.IsLearner || slices.ContainsFunc(working, func(m *member) bool { return m.id.Load() == l.ID }) {
			continue
		}
		for _, endpoint := range l.ClientURLs {
			if s.addOne(ctx, endpoint, l.ID) {
				break
			}
		}
	}
}

// addOne takes in the member at an address if it is the one that it should be.
func (s *Store) addOne(ctx context.Context, endpoint string, id uint64) bool {
	if !s.reachable(endpoint) || slices.ContainsFunc(s.all(), func(m *member) bool { return m.endpoint == endpoint }) {
		return false
	}
	m, err := s.newMember(endpoint)
	if err != nil {
		return false
	}
	if len(s.identify(ctx, []*member{m})) == 0 || m.id.Load() != id || !s.pin.is(m.cluster.Load()) {
		m.close()
		return false
	}
	s.changing.Lock()
	defer s.changing.Unlock()
	s.members.Store(new(append(slices.Clone(s.all()), m)))
	s.cfg.Log.Info("etcd has a member that can be asked too", "endpoint", endpoint)
	return true
}

// reachable tells whether an address that a member has published can mean that member from here. One that was never
// told its address publishes localhost, and whoever listens there on another machine must not be given a password.
func (s *Store) reachable(endpoint string) bool {
	to, err := s.cfg.parse(endpoint)
	if err != nil || to.secure != (s.tls != nil) {
		return false
	}
	return !local(endpoint) || slices.ContainsFunc(s.all(), func(m *member) bool { return local(m.endpoint) })
}

func local(endpoint string) bool {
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

// drop forgets members that neither the operator nor etcd names any more, but never the last that works.
func (s *Store) drop(listed []*pb.Member, working []*member) {
	s.changing.Lock()
	defer s.changing.Unlock()
	next := slices.Clone(s.all())
	for _, m := range s.all() {
		known := m.named.Load() || slices.ContainsFunc(listed, func(l *pb.Member) bool { return slices.Contains(l.ClientURLs, m.endpoint) })
		others := slices.ContainsFunc(next, func(other *member) bool { return other != m && slices.Contains(working, other) })
		if known || !others {
			continue
		}
		next = slices.DeleteFunc(next, func(other *member) bool { return other == m })
		s.cfg.Log.Info("etcd has a member no more", "endpoint", m.endpoint)
		s.work.Go(func() {
			_ = times.Pause(s.ctx, s.cfg.RequestTimeout) // for requests that are under way
			m.close()
		})
	}
	s.members.Store(&next)
	if best := s.best.Load(); !slices.Contains(next, best) {
		s.best.CompareAndSwap(best, next[0])
	}
}
