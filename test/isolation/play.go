//go:build linux && e2e

package isolation

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/testing/provider"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

const (
	healthyAccounts = 12
	// maxDelay is the virtual time in which each healthy account must deliver its next message. It has room for a
	// period and a backoff, but not for a timeout.
	maxDelay = 8 * time.Second
)

// playTrouble plays the occasions of a scenario.
func (s *stage) playTrouble(sc scenario) {
	var troubled atomic.Int64 // the neighbours' requests
	s.treat = func(service provider.Service, id string, w http.ResponseWriter, r *http.Request) bool {
		if isHealthy(id) || service != sc.service {
			return false
		}
		troubled.Add(1)
		sc.respond(w, r)
		return true
	}
	own, n := s.startSite(0), healthyAccounts
	other, limit := own, maxDelay+sc.excuse
	if !sc.sameHost {
		other, limit = s.startSite(0), maxDelay
	}
	// Real processes start in any order, so a healthy sink may get its turn behind the neighbours' first requests. That
	// takes seconds, and the node rightly calls the sink slow after two.
	s.hasSlowSink = !s.isVirtual && sc.sameHost && sc.name == "hanging_sink"
	if s.kind == exports {
		n = 1
	}
	s.addAccounts(healthy, n, own, nil)
	s.judgeWork("alone", 3, maxDelay)

	before := other.provider.ReadCounts().Attempts[provider.Handshakes]
	s.addAccounts(neighbour, 10*n, other, sc.edit)
	wait.Until(s.t, "the neighbours are in trouble", func() bool {
		return troubled.Load() >= 3 || sc.edit != nil && other.provider.ReadCounts().Attempts[provider.Handshakes] >= before+n
	})
	s.judgeWork("the neighbours' start", 1, limit)
	s.addAccounts(healthy, 1, own, nil)
	s.judgeWork("a new account during the neighbours' first attempts", 1, limit)
	if s.isVirtual {
		s.judgeWork("steady work", int(4*s.timeout/period), limit)
		s.addAccounts(healthy, 1, own, nil)
		s.judgeWork("a new account during the neighbours' retries", 1, limit)
	}

	s.hasRestarted = true
	own.provider.SetDown(true)
	s.offerMessage()
	s.judgeUntil("the provider is down", limit, func() (bool, string) {
		refused := own.provider.ReadCounts().Refused
		return refused >= n || refused > 0 && sc.excuse > 0, fmt.Sprintf("%d of %d attempts", refused, n)
	})
	own.provider.SetDown(false)
	s.judgeWork("a restart of the provider", 2, limit)
}

// playOverloadedHost runs healthy accounts beside neighbours whose own provider stalls, and is slow afterwards. The
// neighbours must connect too, because isolation that lets their provider collapse would be easy.
func (s *stage) playOverloadedHost() {
	const neighbours, rate, stall, maxAttempts = 500, 10, 40 * time.Second, 1.5
	own, other := s.startSite(0), s.startSite(rate)
	other.provider.Stall(stall)
	s.addAccounts(neighbour, neighbours, other, func(spec provider.Spec) { spec["filter"] = "false" })
	for other.provider.ReadCounts().Served[provider.Handshakes] < neighbours {
		s.addAccounts(healthy, 5, own, nil)
		s.judgeWork("new accounts", 6, period+time.Second)
		if attempts := other.provider.ReadCounts().Attempts[provider.Handshakes]; attempts > maxAttempts*neighbours {
			s.t.Fatalf("want at most %.1f times the %d necessary attempts at the overloaded host, got %d", maxAttempts, neighbours, attempts)
		}
	}
}

// playSlowService lets a service take latency for each request, however many there are. It requires that n accounts
// soon have nine tenths of the allowed requests in flight, and keep that up.
func (s *stage) playSlowService(slow provider.Service, latency time.Duration, n int, allowed int64) {
	var inFlight, served atomic.Int64
	s.treat = func(service provider.Service, _ string, _ http.ResponseWriter, r *http.Request) bool {
		if service == slow && served.Add(1) > 1 { // one quick response must not make the others look queued
			inFlight.Add(1)
			defer inFlight.Add(-1)
			_ = times.Sleep(r.Context(), latency) // the provider notices a client that has left
		}
		return false
	}
	s.hasSlowSink = slow == provider.Sink
	for range 100 {
		s.offerMessage()
	}
	s.addAccounts(healthy, n, s.startSite(0), nil)
	for round := range int64(3) {
		s.judgeUntil("a slow but parallel server", 6*latency, func() (bool, string) {
			got := inFlight.Load()
			return got >= allowed*9/10 && served.Load() > (round+1)*allowed, fmt.Sprintf("%d of %d requests in flight", got, allowed)
		})
	}
}

// judgeWork requires that each healthy account delivers the given number of further messages, each within limit.
func (s *stage) judgeWork(occasion string, messages int, limit time.Duration) {
	for range messages {
		before := s.countMessages()
		s.offerMessage()
		s.judgeUntil(occasion, limit, func() (bool, string) {
			for id, n := range s.countMessages() {
				if n == before[id] || s.kind.needsProcesses && n < s.events {
					return false, fmt.Sprintf("no message %d of %s", n+1, id)
				}
			}
			return true, ""
		})
	}
}

// judgeUntil waits until a state is reached, and fails the test as soon as a healthy account is blamed. limit applies
// only in virtual time.
func (s *stage) judgeUntil(occasion string, limit time.Duration, reached func() (ok bool, state string)) {
	began := time.Now()
	check := func() (bool, string) {
		ok, state := reached()
		if line := s.findFalseFailure(s.readLog()); line != "" {
			s.t.Fatalf("%s: want no failure of a healthy account, got %s", occasion, line)
		}
		if !ok && s.isVirtual && time.Since(began) > limit {
			s.t.Fatalf("%s: want progress within %s, got %s", occasion, limit, state)
		}
		return ok, state
	}
	if s.isVirtual { // limit may be longer than wait.UntilState waits
		wait.Poll(s.t.Context(), func() bool { ok, _ := check(); return ok })
		return
	}
	wait.UntilState(s.t, occasion, check)
}
