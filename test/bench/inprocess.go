//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/measure"
)

// inProcessStage is a cluster in this process for one part, with a prefix of its own.
type inProcessStage struct {
	*measure.Cluster
	b       *bench
	n       int // resources
	client  *clientv3.Client
	scratch *measure.Scratch
	members []*helper // of the part's own etcd
}

// measureInProcess runs one part on nodes in this process.
func (b *bench) measureInProcess(ctx context.Context, p part, n int) (rows []row, err error) {
	b.stageCount++
	s := &inProcessStage{b: b, n: n, client: b.client}
	if p.members > 0 {
		dir := filepath.Join(b.dir, p.name)
		if err := os.Mkdir(dir, 0o755); err != nil {
			return nil, fmt.Errorf("prepare: %w", err)
		}
		s.members, s.client, err = startEtcd(dir, p.members)
		if err != nil {
			return nil, err
		}
		defer closeEtcd(s.members, s.client)
	}
	prefix := fmt.Sprintf("/bench%d/", b.stageCount)
	s.scratch = &measure.Scratch{Client: s.client, Prefix: prefix, TTL: 10 * time.Minute}
	s.Cluster = measure.NewCluster(lease.Config{Endpoints: s.client.Endpoints(), Prefix: prefix}, b.ttl)
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	rows, err = p.inProcess(ctx, s)
	err = errors.Join(err, s.Close(ctx))
	if p.members == 0 {
		err = errors.Join(err, s.scratch.Clean(ctx))
	}
	if err != nil {
		return nil, err
	}
	return append(rows, valueRow(p.name+": held twice, ever", n, float64(s.Overlaps()), "").exactly(0)), nil
}

// threeNodes is three nodes alike.
func threeNodes() []cluster.Node { return []cluster.Node{{ID: "n1"}, {ID: "n2"}, {ID: "n3"}} }

// fill puts the resources and has three nodes hold them, spread evenly.
func (s *inProcessStage) fill(ctx context.Context) error {
	if err := s.scratch.Resources(ctx, s.n); err != nil {
		return err
	}
	if _, err := s.Filled(ctx, s.n, threeNodes()...); err != nil {
		return err
	}
	return s.awaitBalance(ctx, nodes)
}

// awaitBalance waits until all is held by so many nodes, none of which holds two more than another.
func (s *inProcessStage) awaitBalance(ctx context.Context, nodes int) error {
	return s.Wait(ctx, func(now measure.Now) bool {
		least, most, holders := s.n, 0, 0
		for _, held := range now.Held {
			if held > 0 {
				least, most, holders = min(least, held), max(most, held), holders+1
			}
		}
		return now.Running == s.n && holders == nodes && most-least <= 1
	})
}

// lostBidPercent is the share of bids lost, in percent.
func (s *inProcessStage) lostBidPercent(won int) float64 {
	return 100 * float64(s.Lost()) / float64(won+s.Lost())
}

// putConcurrency is how many puts etcd's own client has under way at a time. With a thousand it is faster by a tenth.
const putConcurrency = 64

// measureClaims compares how fast nodes claim with how fast etcd's own client puts as many keys of that size on leases.
func measureClaims(ctx context.Context, s *inProcessStage) ([]row, error) {
	took, _, err := s.scratch.Puts(ctx, "raw", s.n, putConcurrency)
	if err != nil {
		return nil, err
	}
	puts := rateRow("etcd's own client: puts, 64 at a time, watched by nobody", s.n, s.n, took)
	if err := s.scratch.Resources(ctx, s.n); err != nil {
		return nil, err
	}
	if took, err = s.Filled(ctx, s.n, threeNodes()...); err != nil {
		return nil, err
	}
	own := rateRow("claims by three nodes, from the first bid to the last runner started", s.n, s.n, took)
	rows := []row{
		own, puts.baselineOf(own), valueRow("  claims / puts", s.n, own.Value/puts.Value, ""),
		valueRow("  bids lost", s.n, s.lostBidPercent(s.n), "%").atMost(5),
	}
	if err := s.Close(ctx); err != nil { // what is compared must not share the processor with it
		return nil, err
	}
	mutexes, err := s.mutexClaims(ctx, own)
	if err != nil {
		return nil, err
	}
	raced, err := s.raceClaims(ctx, own)
	return append(append(rows, mutexes...), raced...), err
}

// measureTakeover has one node hold nearly everything, and lets it crash.
func measureTakeover(ctx context.Context, s *inProcessStage) ([]row, error) {
	if err := s.scratch.Resources(ctx, s.n); err != nil {
		return nil, err
	}
	heavy := threeNodes()
	heavy[0].Weight, heavy[1].Weight, heavy[2].Weight = cluster.MaxWeight, 1, 1
	if _, err := s.Filled(ctx, s.n, heavy...); err != nil {
		return nil, err
	}
	before := s.Lost()
	held, took, err := s.Crash(ctx, "n1")
	if err != nil {
		return nil, err
	}
	own := secondsRow(fmt.Sprintf("a dead node's %d claimed and started by two others, after its end is seen", held), s.n, took)
	goal := 0.5
	if s.n > 10_000 {
		goal = 5
	}
	lost := s.Lost() - before
	rows := []row{own.atMost(goal), valueRow("  bids lost", s.n, 100*float64(lost)/float64(held+lost), "%").atMost(5)}
	if s.n > 10_000 {
		return rows, nil // the others take minutes
	}
	if err := s.Close(ctx); err != nil {
		return nil, err
	}
	rate := rateRow("  resources taken over in a second", s.n, held, took)
	mutexes, err := s.mutexTakeover(ctx, rate)
	if err != nil {
		return nil, err
	}
	raced, err := s.raceTakeover(ctx, rate)
	return append(append(append(rows, rate), mutexes...), raced...), err
}

func rateRow(what string, resources, done int, took time.Duration) row {
	return valueRow(what, resources, float64(done)/took.Seconds(), "/s")
}

// leader: etcd's leader, one of three members, is killed. Nobody may notice.
func measureLeaderLoss(ctx context.Context, s *inProcessStage) ([]row, error) {
	if err := s.fill(ctx); err != nil {
		return nil, err
	}
	if err := sleep(ctx, 3*time.Second); err != nil { // for renewals to be under way as they will be
		return nil, err
	}
	victim, err := s.findLeader(ctx)
	if err != nil {
		return nil, err
	}
	before := s.Ever()
	s.members[victim].close()
	at := time.Now()
	if err := s.awaitWritable(ctx); err != nil {
		return nil, err
	}
	took := time.Since(at)
	if err := sleep(ctx, 2*s.b.ttl); err != nil { // whatever had lost its trust would have shown it by then
		return nil, err
	}
	stopped := s.Ever() - before // each began anew
	return []row{
		valueRow("kill -9 of etcd's leader, of three members: resources stopped", s.n, float64(stopped), "").exactly(0),
		valueRow("  terms lost", s.n, float64(s.TermsLost()), "").exactly(0),
		secondsRow("  until etcd took a write again", s.n, took),
		secondsRow("  slowest round of renewals", s.n, s.Renewed.Spread().Max),
	}, nil
}

// findLeader returns the index of the member that leads.
func (s *inProcessStage) findLeader(ctx context.Context) (int, error) {
	for i, endpoint := range s.client.Endpoints() {
		status, err := s.client.Status(ctx, endpoint)
		if err != nil {
			return 0, fmt.Errorf("find etcd's leader: %w", err)
		}
		if status.Leader == status.Header.MemberId {
			return i, nil
		}
	}
	return 0, errors.New("find etcd's leader: no member leads")
}

// awaitWritable waits until a put goes through.
func (s *inProcessStage) awaitWritable(ctx context.Context) error {
	for ctx.Err() == nil {
		once, stop := context.WithTimeout(ctx, 200*time.Millisecond)
		_, err := s.client.Put(once, s.scratch.Prefix+"probe", "")
		stop()
		if err == nil {
			return nil
		}
	}
	return fmt.Errorf("wait for etcd to take a write: %w", context.Cause(ctx))
}

// moves: a fourth node joins, and leaves again. How long a resource is without a runner while it is handed off is
// measured by the runners themselves, from the end of the one to the beginning of the next: there is nothing to stop
// and nothing to dial.
func measureMoves(ctx context.Context, s *inProcessStage) ([]row, error) {
	if err := s.fill(ctx); err != nil {
		return nil, err
	}
	began, filled := time.Now(), s.Ever()
	if err := s.Start(cluster.Node{ID: "n4"}); err != nil {
		return nil, err
	}
	if err := s.awaitBalance(ctx, nodes+1); err != nil {
		return nil, err
	}
	if err := sleep(ctx, 3*time.Second); err != nil { // anything that moves now moves in vain
		return nil, err
	}
	joined, spread := s.Ever(), s.imbalance(nodes+1)
	leftAt := time.Now()
	held := s.Held("n4")
	if err := s.Leave(ctx, "n4"); err != nil {
		return nil, err
	}
	took := time.Since(leftAt)
	if err := sleep(ctx, 3*time.Second); err != nil {
		return nil, err
	}
	join, leave := joined-filled, s.Ever()-joined
	gaps := measure.SpreadOf(s.Gaps(joined))
	if err := s.b.writeChart("balance", func() chart { return balanceChart(s.Since(0), began, leftAt) }); err != nil {
		return nil, err
	}
	return []row{
		valueRow(fmt.Sprintf("join of a fourth node: moves (%d) beyond the least possible", join), s.n, float64(join-s.n/(nodes+1)), "").exactly(0),
		valueRow("  most of a node less least of one", s.n, float64(spread), "").atMost(1),
		valueRow(fmt.Sprintf("its leave: moves (%d) beyond the least possible", leave), s.n, float64(leave-held), "").exactly(0),
		valueRow("  most of a node less least of one", s.n, float64(s.imbalance(nodes)), "").atMost(1),
		secondsRow("  it had left after", s.n, took),
		secondsRow(fmt.Sprintf("hand-off, %d in all: time without a runner, p99", gaps.Count), s.n, gaps.P99).atMost(0.05),
		secondsRow("  longest", s.n, gaps.Max),
		secondsRow("  median", s.n, gaps.P50),
	}, nil
}

// imbalance returns by how much what nodes hold differs.
func (s *inProcessStage) imbalance(nodes int) int {
	least, most := s.n, 0
	for i := range nodes {
		held := s.Held(nodeID(i))
		least, most = min(least, held), max(most, held)
	}
	return most - least
}

// measureSteadyState watches etcd while nothing happens: renewals and writes as etcd itself counts them.
func measureSteadyState(ctx context.Context, s *inProcessStage) ([]row, error) {
	const span = 15 * time.Second
	if err := s.fill(ctx); err != nil {
		return nil, err
	}
	if err := sleep(ctx, 5*time.Second); err != nil { // balancing, intake leases
		return nil, err
	}
	renewed, rev, err := s.readCounters(ctx)
	if err != nil {
		return nil, err
	}
	leases, err := s.client.Leases(ctx)
	if err != nil {
		return nil, fmt.Errorf("list leases: %w", err)
	}
	own := len(leases.Leases) - (s.n+999)/1000 // the others are those of the resources, which nobody renews
	began := time.Now()
	if err := sleep(ctx, span); err != nil {
		return nil, err
	}
	renewedThen, revThen, err := s.readCounters(ctx)
	if err != nil {
		return nil, err
	}
	rate := (renewedThen - renewed) / float64(own) / time.Since(began).Seconds()
	return []row{
		valueRow(fmt.Sprintf("nothing happens: keepalives for each of %d leases of three nodes", own), s.n, rate, "/s").atMost(2.02), // a round more fits into the span
		valueRow("  writes in 15 s", s.n, float64(revThen-rev), "").exactly(0),
	}, nil
}

// readCounters returns how many leases etcd has renewed, and its revision.
func (s *inProcessStage) readCounters(ctx context.Context) (renewed float64, rev int64, err error) {
	answer, err := s.client.Get(ctx, s.scratch.Prefix)
	if err != nil {
		return 0, 0, fmt.Errorf("read revision: %w", err)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, s.client.Endpoints()[0]+"/metrics", nil)
	if err != nil {
		return 0, 0, fmt.Errorf("read etcd's metrics: %w", err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, 0, fmt.Errorf("read etcd's metrics: %w", err)
	}
	defer response.Body.Close()
	for lines := bufio.NewScanner(response.Body); lines.Scan(); {
		if value, ok := strings.CutPrefix(lines.Text(), "etcd_debugging_lease_renewed_total "); ok {
			renewed, err = strconv.ParseFloat(value, 64)
			return renewed, answer.Header.Revision, err
		}
	}
	return 0, 0, fmt.Errorf("read etcd's metrics: it does not count renewals")
}

// measureViewMemory compares this process's heap before and after one more node has listed what others hold.
func measureViewMemory(ctx context.Context, s *inProcessStage) ([]row, error) {
	if err := s.fill(ctx); err != nil {
		return nil, err
	}
	if err := sleep(ctx, 5*time.Second); err != nil {
		return nil, err
	}
	before := heapInUse()
	listed := s.Terms()
	if err := s.Watch("bystander"); err != nil {
		return nil, err
	}
	for s.Terms() == listed {
		if err := sleep(ctx, 50*time.Millisecond); err != nil {
			return nil, err
		}
	}
	if err := sleep(ctx, 2*time.Second); err != nil {
		return nil, err
	}
	each := float64(heapInUse()-before) / float64(s.n)
	return []row{valueRow("memory per resource held elsewhere, on one node's heap", s.n, each, "B").atMost(400)}, nil
}

// heapInUse returns the bytes in use on this process's heap.
func heapInUse() int64 {
	runtime.GC()
	runtime.GC() // what finalizers and pools let go of
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
