//go:build linux && e2e

package integration

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/manual"
)

const (
	smallQuota = 16 << 20
	// watchedEtcdctl is etcdctl, but first appends to the file "defragmented" which members a defrag is about, and
	// whether each is the leader. A small database is defragmented too quickly for a wrong order to stop resources.
	watchedEtcdctl = `#!/bin/sh
case " $* " in *" defrag "*)
  %[1]s endpoint status $(echo "$*" | grep -o -e --cluster) -w json |
    jq -c 'map(.Endpoint, .Status.leader == .Status.header.member_id)' >>defragmented
esac
exec %[1]s "$@"
`
)

// smallEtcd has the flags of an etcd that fills up quickly, and updates its size after each write.
var smallEtcd = []string{fmt.Sprint("--quota-backend-bytes=", smallQuota), "--backend-batch-limit=1"}

// The procedures of the manual end a NOSPACE alarm of three members, and stop no resource.
func TestFullEtcdIsFreed(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	for name, fillAndFree := range map[string]func(*site){
		"history":       (*site).freeHistory,
		"higher quota":  (*site).raiseQuotaAndTrim,
		"deleted topic": (*site).deleteTopic,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, 3, smallEtcd...)
			s.must(os.WriteFile(filepath.Join(s.shellDir, "etcdctl"), fmt.Appendf(nil, watchedEtcdctl, s.etcdctl), 0o700))
			s.populate(2, 6)
			s.awaitBalance(2, 6)
			began := time.Now()
			fillAndFree(s)
			s.expectShell("root", "etcdctl alarm list 2>/dev/null", 0, `^$`)
			s.expectNoChurn(began)
			s.expectNewResourcesHeld(6, 8)
		})
	}
}

func (s *site) freeHistory() {
	s.fillEtcd(func(int) string { return "/other/rewritten" }, nil)
	// With a member down, defragmenting another would cost the quorum.
	down := s.etcd.Members[(s.findLeader()+1)%3]
	down.Kill()
	s.expectShell("root", manual.ReadBlocks(s.t, "etcd.md", "Defragmentation", 1)[0]+"test $? -ne 0 -a ! -e defragmented", 0, "")
	down.Restart()
	down.WaitReady()
	s.freeSpace(true)
}

func (s *site) raiseQuotaAndTrim() {
	s.fillWithEvents()
	s.freeSpace(false)
	s.expectShell("root", `drm put trim/topics '{"max_events":1}'`, 69, "NOSPACE")
	steps := manual.ReadBlocks(s.t, "reference/etcd.md", "When live events fill the quota", 3)
	leader := s.findLeader()
	for i := range 3 {
		s.expectShell("root", steps[0], 0, "NOSPACE")
		s.etcd.Members[(leader+1+i)%3].Reconfigure(fmt.Sprint("--quota-backend-bytes=", 2*smallQuota))
	}
	s.expectShell("root", "set -e; KEEP=5\n"+steps[1], 0, `"Count" : \d{2,}`)
	s.awaitOutput("etcdctl get --prefix /drm/topics/ --count-only -w fields", `"Count" : 5\n`)
	s.awaitLog("events were deleted that not every webhook has delivered")
	s.freeSpace(true)
}

func (s *site) deleteTopic() {
	resume := s.fillWithEvents()
	step := manual.ReadBlocks(s.t, "reference/etcd.md", "When live events fill the quota", 3)[2]
	s.expectShell("root", strings.ReplaceAll(step, "TOPIC", "orders"), 0, `(?m)^\d{2,}$`)
	s.freeSpace(true)
	resume()
	s.awaitLog("were deleted or overwritten before they were read")
}

// fillWithEvents fills etcd with events of the topic orders, whose webhook's receiver responds only after resume.
func (s *site) fillWithEvents() (resume func()) {
	resumed := make(chan struct{})
	url := s.serve(func(http.ResponseWriter, *http.Request) {
		select {
		case <-resumed:
		case <-s.t.Context().Done():
		}
	})
	s.putSpec("webhook/shop", fmt.Sprintf(`{"url":%q,"topics":["orders"],"timeout":"5m"}`, url))
	s.putSpec("trim/topics", "{}")
	s.awaitOutput("drm get trim/topics; drm get webhook/shop", `(?s)trim/topics .* running .*webhook/shop +held`)
	s.fillEtcd(func(i int) string { return fmt.Sprint("/drm/topics/orders/o-", i) }, nil)
	return func() { close(resumed) }
}

// freeSpace follows the section "Free space", and checks whether that brings every member below 80 % of smallQuota. It
// ends the alarm only then, as the section says.
func (s *site) freeSpace(wantFreed bool) {
	s.t.Helper()
	steps := manual.ReadBlocks(s.t, "etcd.md", "Free space (NOSPACE)", 3)
	s.expectShell("root", steps[0], 0, "compacted revision")
	s.defragment()
	s.expectShell("root", steps[1], 0, "DB SIZE")
	for _, endpoint := range s.etcd.Endpoints() {
		status, err := s.Client.Status(s.ctx, endpoint)
		s.must(err)
		if freed := status.DbSize < smallQuota*8/10; freed != wantFreed {
			s.t.Fatalf("%s has %d bytes of %d; want less than 80 %%: %t", endpoint, status.DbSize, smallQuota, wantFreed)
		}
	}
	if wantFreed {
		s.expectShell("root", steps[2], 0, "")
	}
}

// defragment runs the script of the section "Defragmentation", and checks that it took each member alone, as a
// follower.
func (s *site) defragment() {
	s.t.Helper()
	s.expectShell("root", manual.ReadBlocks(s.t, "etcd.md", "Defragmentation", 1)[0], 0, "All members are defragmented")
	output, _ := s.runShell("root", "sort defragmented; rm defragmented")
	var want []string
	for _, endpoint := range s.etcd.Endpoints() {
		want = append(want, fmt.Sprintf("[%q,false]", endpoint))
	}
	if slices.Sort(want); !slices.Equal(strings.Fields(output), want) {
		s.t.Errorf("the members of each defrag, and whether they led:\n%swant %v", output, want)
	}
}

// findLeader returns the index of etcd's leader.
func (s *site) findLeader() int {
	return slices.IndexFunc(s.etcd.Endpoints(), func(endpoint string) bool {
		status, err := s.Client.Status(s.ctx, endpoint)
		s.must(err)
		return status.Leader == status.Header.MemberId
	})
}
