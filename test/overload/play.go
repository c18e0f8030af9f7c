//go:build linux && e2e

package overload

import (
	"fmt"
	"maps"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/provider"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// work is the number of requests that each service must serve in an occasion.
type work map[provider.Service]int

// play plays the occasions in order. The outage is the last, because its failures and notices are true.
func (s *stage) play() {
	j := startJudge(s)
	for _, o := range []struct {
		name  string
		begin func() work
	}{{"cold start", s.startCold}, {"failover", s.killNode}, {"edit of all specs", s.editSpecs}, {"end of an outage", s.endOutage}} {
		j.inOutage = o.name == "end of an outage"
		before := s.provider.ReadCounts()
		j.judgeOccasion(o.name, before, o.begin())
	}
}

// countWork returns the work that follows when some accounts start, and some of them log in.
func (s *stage) countWork(starts, logins int) work {
	w := work{s.kind.service: starts}
	if s.kind == webhooks {
		w[s.kind.service] = accounts
	}
	if s.kind.logsIn {
		w[provider.Tokens] = logins
	}
	if s.slow == provider.Sink {
		w[provider.Sink] = starts
	}
	return w
}

func (s *stage) startCold() work {
	s.publishEvent()
	s.putSpecs()
	return s.countWork(accounts, accounts)
}

// killNode kills the worker that holds the most accounts. The next holders find the tokens in etcd.
func (s *stage) killNode() work {
	held := map[string]int{}
	for _, c := range s.readClaims() {
		held[c.Node]++
	}
	victim := s.fleet.Nodes()[0]
	for _, n := range s.fleet.Nodes() {
		if held[n.ID] > held[victim.ID] {
			victim = n
		}
	}
	victim.Worker.Kill()
	s.publishEvent()
	return s.countWork(held[victim.ID], 0)
}

func (s *stage) editSpecs() work {
	s.restartAll()
	s.publishEvent()
	return s.countWork(accounts, accounts)
}

// endOutage lets the provider refuse every account twice on average, so that all retry when it returns.
func (s *stage) endOutage() work {
	s.provider.SetDown(true)
	logins := 0
	if s.publishEvent(); s.kind == polls { // nothing else makes them poll
		s.restartAll()
		logins = accounts
	}
	wait.Until(s.t, "the provider refuses the accounts", func() bool { return s.provider.ReadCounts().Refused >= 2*accounts })
	s.provider.SetDown(false)
	return s.countWork(accounts, logins)
}

// restartAll edits all specs, and waits until each run has been replaced.
func (s *stage) restartAll() {
	before := s.readClaims()
	s.putSpecs()
	wait.UntilState(s.t, "the accounts restart", func() (bool, string) {
		restarted := 0
		for key, c := range s.readClaims() {
			if c.Epoch > before[key].Epoch {
				restarted++
			}
		}
		return restarted == accounts, fmt.Sprint(restarted, " have")
	})
}

// readClaims returns the claims of the accounts.
func (s *stage) readClaims() map[cluster.Key]fleet.Claim {
	claims, err := s.fleet.Claims(s.t.Context())
	must(s.t, err)
	maps.DeleteFunc(claims, func(key cluster.Key, _ fleet.Claim) bool { return key.Kind != s.kind.resourceKind })
	return claims
}
