package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

const (
	// stuckAfter is the age of the loop's stats at which the loop counts as stuck. The loop publishes them several
	// times a second regardless of etcd, so this is far beyond a slow iteration.
	stuckAfter = 30 * time.Second
	// stuckGrace is the extra time that a loop with old stats gets to publish new ones. It is below Kubernetes' default
	// probe timeout of one second.
	stuckGrace = 700 * time.Millisecond
)

// healthCheck is the result of one liveness or readiness check.
type healthCheck struct {
	name string
	err  error // nil if the check passed
}

// serveLiveness handles the liveness probe, whose failure makes an orchestrator restart the process. It must not depend
// on etcd, or an etcd outage would restart every node and all their resources.
func (s *server) serveLiveness(w http.ResponseWriter, r *http.Request) {
	// The web page of a lost node probes this route to find another node. The response reveals only that the node
	// exists.
	w.Header().Set("Cross-Origin-Resource-Policy", "cross-origin")
	s.writeChecks(w, r, []healthCheck{{"loop", s.checkLoop(r.Context())}})
}

// serveReadiness handles the readiness probe. A node is ready if it has a term with trusted leases, has made its first
// plan, is not leaving, and can use etcd. A node without handlers never has a term, and needs only etcd.
func (s *server) serveReadiness(w http.ResponseWriter, r *http.Request) {
	if !s.HasHandlers() {
		err := s.ProbeStore(r.Context())
		s.writeChecks(w, r, []healthCheck{{"etcd", cmp.Or(s.storeError(), err)}})
		return
	}
	loop := s.checkLoop(r.Context())
	stats := s.Cluster.Stats()
	checks := []healthCheck{{"loop", loop}, {"term", checkTerm(stats)}, {"trust", checkTrust(stats)}, {"plan", checkPlan(stats)}, {"stays", checkNotLeaving(stats)}}
	etcd := s.storeError()
	if etcd == nil && stats.Stale != nil {
		etcd = stats.Stale
	}
	if etcd != nil || s.Trouble != nil {
		checks = append(checks, healthCheck{"etcd", etcd})
	}
	s.writeChecks(w, r, checks)
}

// storeError returns the result of Options.Trouble, or nil if that is not set.
func (s *server) storeError() error {
	if s.Trouble == nil {
		return nil
	}
	return s.Trouble()
}

// checkLoop returns an error if the loop is stuck.
//
// Ages use Go's monotonic clock, which stops while the machine is suspended, so a machine that resumes is not
// considered stuck. The clock does keep running while only the process is stopped, by SIGSTOP or a frozen container.
// The loop of such a process publishes stats moments after it resumes, and stuckGrace allows for that.
func (s *server) checkLoop(ctx context.Context) error {
	if statsAge(s.Cluster.Stats()) <= stuckAfter {
		return nil
	}
	grace := time.NewTimer(stuckGrace)
	defer grace.Stop()
	select {
	case <-grace.C:
	case <-ctx.Done():
	}
	if d := statsAge(s.Cluster.Stats()); d > stuckAfter {
		return fmt.Errorf("the node's loop has been stuck for %s; restart the process, and report the bug with a goroutine dump if you can",
			d.Round(time.Second))
	}
	return nil
}

// statsAge returns the time since the loop published s. It returns 0 before the first stats, while the process is
// starting.
func statsAge(s cluster.Stats) time.Duration {
	if s.At.IsZero() {
		return 0
	}
	return time.Since(s.At)
}

// checkTerm returns an error if the node has no term, that is, no leases.
func checkTerm(s cluster.Stats) error {
	if s.Term == 0 {
		return errors.New("the node has no term: etcd has not granted it a lease yet, or it is waiting to rejoin after losing one; " +
			"see its log")
	}
	return nil
}

// checkTrust returns an error unless the node's leases are within their trust window.
func checkTrust(s cluster.Stats) error {
	if left := s.Trust - statsAge(s); s.Term != 0 && left > 0 {
		return nil
	}
	return errors.New("the node's leases are not trusted: etcd has not renewed them in time")
}

// checkPlan returns an error until the node has made its first plan.
func checkPlan(s cluster.Stats) error {
	if !s.Planned {
		return errors.New("the first plan is not made yet: the node has not seen the whole cluster")
	}
	return nil
}

// checkNotLeaving returns an error while the node is leaving the cluster.
func checkNotLeaving(s cluster.Stats) error {
	if s.Leaving {
		return errors.New("the node is leaving: it is handing off its resources")
	}
	return nil
}

// writeChecks responds in plain text: 200 if all checks passed, or else 503 with the failures. With ?verbose it lists
// passed checks too.
func (s *server) writeChecks(w http.ResponseWriter, r *http.Request, checks []healthCheck) {
	var body strings.Builder
	status := http.StatusOK
	verbose := r.URL.Query().Has("verbose")
	for _, c := range checks {
		switch {
		case c.err != nil:
			status = http.StatusServiceUnavailable
			fmt.Fprintf(&body, "[-] %s: %v\n", c.name, c.err)
		case verbose:
			fmt.Fprintf(&body, "[+] %s\n", c.name)
		}
	}
	if status == http.StatusOK {
		body.WriteString("ok\n")
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(status)
	w.Write([]byte(body.String())) //nolint:errcheck // fails only if the client is gone
}
