//go:build linux && e2e

package overload

import (
	"fmt"
	"regexp"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/provider"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// maxAttempts is the most requests that a service may get for each necessary one.
const maxAttempts = 1.2

var (
	// lossLine matches a log line about a lost lease, refresh token or message.
	lossLine = regexp.MustCompile(`msg="term ended"|refresh token is|messages lost`)
	// failureLine matches a log line that blames a resource.
	failureLine = regexp.MustCompile(`msg=(invalid|failed|quarantined|poll|"connection lost"|"a background refresh)`)
	// outageError matches the errors that the provider's outage causes.
	outageError = regexp.MustCompile(`503|closed|EOF|reset by peer|broken pipe|not attempted`)
	// unsettledEvent matches the key or the value of a ledger entry with an event that is not delivered yet.
	unsettledEvent = regexp.MustCompile(`/(waiting|doubt)/|"flight"`)
	// waitError matches the error of a feed that only waits for its sink.
	waitError = regexp.MustCompile(`the sink is slow`)
)

// judge compares what the provider, etcd and the logs show with what was necessary.
type judge struct {
	*stage
	inOutage bool
	statuses clientv3.WatchChan // every status that any node writes, however briefly
	logRead  map[string]int     // bytes of each node's log
}

func startJudge(s *stage) *judge {
	statuses := s.fleet.Client.Watch(s.t.Context(), s.fleet.Prefix+cluster.StatusRoot, clientv3.WithPrefix(), clientv3.WithRev(1), clientv3.WithFilterDelete())
	return &judge{stage: s, statuses: statuses, logRead: map[string]int{}}
}

// judgeOccasion waits until the necessary work is done, and fails the test as soon as the invariant is broken. before
// has the provider's counts from before the occasion.
func (j *judge) judgeOccasion(name string, before provider.Counts, necessary work) {
	var now provider.Counts
	wait.UntilState(j.t, name+": everything finishes", func() (bool, string) {
		now = j.provider.ReadCounts()
		done := !j.kind.staysOpen || now.Open == accounts
		for service, n := range necessary {
			done = done && now.Served[service]-before.Served[service] >= n
		}
		done = done && j.isSettled()
		if broken := j.findViolation(before, now, necessary); broken != "" {
			j.t.Fatalf("%s: %s", name, broken)
		}
		return done, fmt.Sprintf("want %v, got %+v after %+v", necessary, now, before)
	})
	for service, n := range necessary {
		j.t.Logf("%s: %s had %d attempts for %d", name, service, now.Attempts[service]-before.Attempts[service], n)
	}
}

// findViolation describes the first violation of the invariant that it finds, or returns "".
func (j *judge) findViolation(before, now provider.Counts, necessary work) string {
	for service, n := range necessary {
		if attempts := now.Attempts[service] - before.Attempts[service]; float64(attempts) > maxAttempts*float64(n) {
			return fmt.Sprintf("want at most %.1f times the %d necessary requests for %s, got %d", maxAttempts, n, service, attempts)
		}
	}
	if now.Spent > 0 {
		return fmt.Sprintf("want no lost refresh token, got %d requests with a spent one", now.Spent)
	}
	if line := j.findBadLogLine(); line != "" {
		return "want no false failure and no loss, got the log line " + line
	}
	for {
		select {
		case response := <-j.statuses:
			for _, e := range response.Events {
				if !j.isTrue(string(e.Kv.Value)) {
					return fmt.Sprintf("want no false failure, got %s: %s", e.Kv.Key, e.Kv.Value)
				}
			}
		default:
			return ""
		}
	}
}

// isTrue reports whether the text of a failure describes something that has really happened.
func (j *judge) isTrue(failure string) bool {
	return j.inOutage && outageError.MatchString(failure) || j.slow == provider.Sink && waitError.MatchString(failure)
}

// findBadLogLine returns the first new log line about a loss or a false failure, or "".
func (j *judge) findBadLogLine() string {
	for _, n := range j.fleet.Nodes() {
		text := n.Log()[j.logRead[n.ID]:]
		text = text[:strings.LastIndexByte(text, '\n')+1]
		j.logRead[n.ID] += len(text)
		for line := range strings.Lines(text) {
			if lossLine.MatchString(line) || failureLine.MatchString(line) && !j.isTrue(line) {
				return line
			}
		}
	}
	return ""
}

// isSettled reports whether etcd shows every account as healthy, and every event as delivered, so that the next
// occasion interrupts nothing. It fails the test if there is a notice before the outage.
func (j *judge) isSettled() bool {
	if notices := j.readKeys("topics/" + provider.NoticeTopic + "/"); len(notices) > 0 && !j.inOutage {
		j.t.Fatalf("want no notice, got %d, such as %s", len(notices), notices[0].Value)
	}
	for _, record := range j.readKeys("state/webhook/") {
		if unsettledEvent.Match(record.Key) || unsettledEvent.Match(record.Value) {
			return false
		}
	}
	return len(j.readKeys(cluster.StatusRoot))+len(j.readKeys(control.ReportRoot)) == 0
}

func (j *judge) readKeys(below string) []*mvccpb.KeyValue {
	response, err := j.fleet.Client.Get(j.t.Context(), j.fleet.Prefix+below, clientv3.WithPrefix())
	must(j.t, err)
	return response.Kvs
}
