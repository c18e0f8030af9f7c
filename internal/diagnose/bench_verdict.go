package diagnose

import (
	"fmt"
	"math"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// verdict is whether a TTL suits an etcd.
type verdict struct {
	Granted     inSeconds `json:"granted_s"`
	Window      inSeconds `json:"trust_window_s"`
	Slowest     inSeconds `json:"slowest_renewal_s"`
	Suits       bool      `json:"suits"`
	Recommended inSeconds `json:"recommended_s,omitempty"`
	Says        string    `json:"says"`
}

const (
	// assumedElection and stopBudget are what a node counts on.
	assumedElection = time.Second
	stopBudget      = time.Second
	// reserve is how many times the slowest renewal seen, and the wait for its turn, must fit into the window: a
	// measurement of some seconds has not seen the worst.
	reserve = 2
)

// judgeTTL tells whether a TTL, as granted with its margin, suits an etcd whose renewals took so long at worst and
// which grants no TTL below the least.
func judgeTTL(granted, margin, slowest, least time.Duration) verdict {
	window := granted*99/100 - margin - stopBudget
	need := reserve * (slowest + cluster.RenewEvery(granted))
	election := assumedElection
	if least > 2*time.Second { // etcd grants no less than 3/2 of its election timeout
		election = least * 2 / 3
	}
	fits := shortestTTL(need, election)
	v := verdict{
		Granted: inSeconds(granted.Seconds()), Window: round(window), Slowest: round(slowest), Recommended: inSeconds(fits.Seconds()),
	}
	was := fmt.Sprintf("the slowest renewal took %v of the %v for which nodes go on without one", pretty(slowest), pretty(window))
	switch {
	case window < need:
		v.Says = fmt.Sprintf("TTL %v does not suit this etcd: %s.\nUse --ttl %v, or find out why it is slow.", granted, was, fits)
	default:
		v.Suits = true
		v.Says = fmt.Sprintf("TTL %v suits this etcd: %s.", granted, was)
		if election > assumedElection {
			v.Says += fmt.Sprintf("\netcd's election timeout is about %v, so nodes raise a shorter TTL to %v.", election.Truncate(time.Second), shortestTTL(0, election))
		}
		if fits < granted {
			v.Says += fmt.Sprintf("\nThe shortest that would: --ttl %v. A lost machine's resources wait for that long.", fits)
		}
	}
	return v
}

// shortestTTL returns the shortest TTL whose window leaves so much time.
func shortestTTL(need, election time.Duration) time.Duration {
	window := func(ttl time.Duration) time.Duration { return cluster.TrustWindow(ttl, election, stopBudget) }
	ttl := time.Second
	// A TTL that nodes would raise has the window of the next one.
	for (window(ttl) < need || window(ttl) == window(ttl+time.Second)) && ttl < time.Hour {
		ttl += time.Second
	}
	return ttl
}

func round(d time.Duration) inSeconds { return inSeconds(math.Round(d.Seconds()*1e4) / 1e4) }

func pretty(d time.Duration) time.Duration {
	if d > time.Second {
		return d.Round(10 * time.Millisecond)
	}
	return d.Round(100 * time.Microsecond)
}
