//go:build linux && e2e

package ageing

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

const (
	// The node may grow by this much after the first cycle. Each cycle has 44 resources, 4 of each sort. After the
	// restart, the node may still use replaced connections to etcd, with up to 9 goroutines each.
	maxHeapGrowth, maxGoroutineGrowth = 2 << 20, 18
	// maxNodeLeases allows for the node lease, one for each of the two remaining claims, and two spare ones.
	maxNodeLeases = 5
	// timeoutAfterFailure replaces long.Timeout once the test has failed, so that one run shows all its failures.
	timeoutAfterFailure = 15 * time.Second
)

// webhook is the judge's record of a webhook.
type webhook struct {
	isHealthy bool
	topic     string // or a glob
	accepted  []int  // the numbers of its events
}

// recordAccepted records that every webhook of e's topic must account for e.
func (s *stage) recordAccepted(e event) {
	for _, w := range s.webhooks {
		if eventlog.Match(w.topic, e.topic) {
			w.accepted = append(w.accepted, e.data.Seq)
		}
	}
}

// judgeUntil waits until findFault returns "". After a timeout, the test fails with the last fault, and continues.
func (s *stage) judgeUntil(occasion string, findFault func() string) {
	s.t.Helper()
	limit, fault := long.Timeout(), ""
	if s.t.Failed() {
		limit = timeoutAfterFailure
	}
	if !wait.Within(limit, func() bool { fault = findFault(); return fault == "" }) {
		s.t.Errorf("%s: %s", occasion, fault)
	}
}

// judgeDuplicates publishes events again, and requires that each is a duplicate.
func (c *customer) judgeDuplicates(all ...event) {
	for _, e := range all {
		if duplicate, err := c.client.publishEvent(e); !duplicate {
			c.t.Errorf("publish %q to %s again: want a duplicate, got a new event or an error: %v", e.id, e.topic, err)
			return
		}
	}
}

// judgeWebhooks requires that the healthy webhooks, or else the others, account for all their events.
func (s *stage) judgeWebhooks(occasion string, areHealthy bool) {
	s.t.Helper()
	ids := slices.DeleteFunc(slices.Sorted(maps.Keys(s.webhooks)), func(id string) bool { return s.webhooks[id].isHealthy != areHealthy })
	s.judgeUntil(occasion, func() string {
		var faults []string
		ids = slices.DeleteFunc(ids, func(id string) bool {
			fault := s.findAccountingFault(id)
			if fault != "" {
				faults = append(faults, "\nwebhook/"+id+": "+fault)
			}
			return fault == ""
		})
		return strings.Join(faults, "")
	})
}

// findAccountingFault compares a webhook's report with what its receiver has got, and returns "" if they agree.
func (s *stage) findAccountingFault(id string) string {
	w := s.webhooks[id]
	s.mu.Lock()
	missing := len(slices.DeleteFunc(slices.Clone(w.accepted), func(seq int) bool { return s.received[id][seq] }))
	s.mu.Unlock()
	if w.isHealthy && missing > 0 {
		return fmt.Sprintf("want all %d accepted events delivered, got %d", len(w.accepted), len(w.accepted)-missing)
	}
	var report struct {
		Backlog int
		Events  []struct{}
		Lost    struct{ Events int }
	}
	status, answer := s.sendRequest(http.MethodGet, s.node.Address+"/v1/resources/webhook/"+id+"/deliveries", "", "")
	if status != http.StatusOK || json.Unmarshal(answer, &report) != nil {
		return fmt.Sprintf("want its deliveries, got %d %s", status, answer)
	}
	// A dead letter whose event is gone may be both listed and lost.
	if listed, lost := len(report.Events), report.Lost.Events; listed+lost < missing || max(listed, lost) > missing || report.Backlog > 0 {
		return fmt.Sprintf("want %d undelivered events reported, got %d listed, %d lost and a backlog of %d", missing, listed, lost, report.Backlog)
	}
	return ""
}

// inventory has the names of what the servers store, by sort.
type inventory map[string][]string

// lateKeys belong to the node and the resident, which stay, and are first written after a failure.
var lateKeys = []string{"trials/n", "state/webhook/resident-audit/fence"}

// takeInventory omits lateKeys, and up to maxNodeLeases of the node's own leases, which it replaces after an outage.
func (s *stage) takeInventory() inventory {
	var leases, consumers []string
	answer, err := s.fleet.Client.Leases(s.t.Context())
	must(s.t, err)
	claims, err := s.fleet.Claims(s.t.Context())
	must(s.t, err)
	omitted := 0
	for _, l := range answer.Leases {
		if cluster.LeaseID(l.ID).Term() == claims[eventlog.TrimKey].Lease.Term() && omitted < maxNodeLeases {
			omitted++
			continue
		}
		leases = append(leases, fmt.Sprintf("%x", l.ID))
	}
	names := s.stream.ConsumerNames(s.t.Context())
	for name := range names.Name() {
		consumers = append(consumers, name)
	}
	must(s.t, names.Err())
	return inventory{"keys in etcd": subtractNames(s.listKeys(""), lateKeys), "leases in etcd": leases, "consumers in NATS": consumers}
}

// judgeInventory requires that the servers store what they did before.
func (s *stage) judgeInventory(before inventory) {
	s.judgeUntil("the end", func() string {
		var faults strings.Builder
		for sort, now := range s.takeInventory() {
			if added, removed := subtractNames(now, before[sort]), subtractNames(before[sort], now); len(added)+len(removed) > 0 {
				fmt.Fprintf(&faults, "\nwant the %d %s of the start, got more: %s, and fewer: %s",
					len(before[sort]), sort, summarizeNames(added), summarizeNames(removed))
			}
		}
		return faults.String()
	})
}

func subtractNames(from, names []string) []string {
	return slices.DeleteFunc(slices.Clone(from), func(name string) bool { return slices.Contains(names, name) })
}

// summarizeNames returns the number of names, and the first few.
func summarizeNames(names []string) string {
	return fmt.Sprintf("%d %q", len(names), names[:min(len(names), 8)])
}

// footprint is the size of the node.
type footprint struct{ heap, goroutines int }

// measureNode returns the node's footprint without garbage and idle connections.
func (s *stage) measureNode() footprint {
	s.receiver.CloseClientConnections()
	readProfile := func(name, label string) (n int) {
		_, profile := s.sendRequest(http.MethodGet, s.debugAddress+"/debug/pprof/"+name+"?gc=1&debug=1", "", "")
		_, value, _ := strings.Cut(string(profile), label)
		_, err := fmt.Sscan(value, &n)
		must(s.t, err)
		return n
	}
	// A sync.Pool survives one collection, and a round of trim needs megabytes for a moment.
	var heaps, goroutines []int
	for range 10 {
		heaps = append(heaps, readProfile("heap", "# HeapAlloc = "))
		goroutines = append(goroutines, readProfile("goroutine", "goroutine profile: total "))
	}
	return footprint{slices.Min(heaps), slices.Min(goroutines)}
}

// judgeNode requires that the node has about the footprint that it had before.
func (s *stage) judgeNode(before footprint) {
	var now footprint
	s.judgeUntil("the end", func() string {
		if now = s.measureNode(); now.heap > before.heap+maxHeapGrowth || now.goroutines > before.goroutines+maxGoroutineGrowth {
			return fmt.Sprintf("want about the node of the first cycle, %+v, got %+v", before, now)
		}
		return ""
	})
	s.t.Logf("%d events; the node went from %+v to %+v", s.lastSeq, before, now)
}
