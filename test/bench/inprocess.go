//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/benchmark"
	"github.com/drm-cluster/drm/lease"
)

// inProcessStage is the cluster of one part whose nodes run in this process. It has its own etcd prefix.
type inProcessStage struct {
	*benchmark.Cluster
	b       *bench
	n       int // number of resources
	client  *clientv3.Client
	scratch *benchmark.Scratch
}

// measureInProcess runs one part on nodes in this process, and appends a row for overlapping runs.
func (b *bench) measureInProcess(ctx context.Context, p part, n int) (rows []row, err error) {
	b.stageCount++
	s := &inProcessStage{b: b, n: n, client: b.client}
	prefix := fmt.Sprintf("/bench%d/", b.stageCount)
	s.scratch = &benchmark.Scratch{Client: s.client, Prefix: prefix, TTL: 10 * time.Minute}
	s.Cluster = benchmark.NewCluster(lease.Config{Endpoints: s.client.Endpoints(), Prefix: prefix}, b.ttl)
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

// threeNodes returns three nodes of equal weight.
func threeNodes() []cluster.Node { return []cluster.Node{{ID: "n1"}, {ID: "n2"}, {ID: "n3"}} }

// fill creates the resources, starts three nodes, and waits until the resources are evenly spread.
func (s *inProcessStage) fill(ctx context.Context) error {
	if err := s.scratch.Resources(ctx, s.n); err != nil {
		return err
	}
	if _, err := s.Filled(ctx, s.n, threeNodes()...); err != nil {
		return err
	}
	return s.awaitBalance(ctx, nodes)
}

// awaitBalance waits until the given number of nodes run all resources, and their shares differ by at most one.
func (s *inProcessStage) awaitBalance(ctx context.Context, nodes int) error {
	return s.Wait(ctx, func(now benchmark.Now) bool {
		least, most, holders := s.n, 0, 0
		for _, held := range now.Held {
			if held > 0 {
				least, most, holders = min(least, held), max(most, held), holders+1
			}
		}
		return now.Running == s.n && holders == nodes && most-least <= 1
	})
}

// lostBidPercent returns the percentage of bids that were lost, given the number won.
func (s *inProcessStage) lostBidPercent(won int) float64 {
	return 100 * float64(s.Lost()) / float64(won+s.Lost())
}

// putConcurrency is the number of concurrent puts of the plain etcd client. With 1,000 it is 10% faster.
const putConcurrency = 64

// measureClaims compares the nodes' claim rate with the rate at which a plain etcd client puts as many leased keys of
// the same size.
func measureClaims(ctx context.Context, s *inProcessStage) ([]row, error) {
	took, _, err := s.scratch.Puts(ctx, "raw", s.n, putConcurrency)
	if err != nil {
		return nil, err
	}
	puts := rateRow("etcd's own client: puts, 64 at a time, no watchers", s.n, s.n, took)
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
	if err := s.Close(ctx); err != nil { // the baselines must not share the CPU with the nodes
		return nil, err
	}
	mutexes, err := s.mutexClaims(ctx, own)
	if err != nil {
		return nil, err
	}
	raced, err := s.raceClaims(ctx, own)
	return append(append(rows, mutexes...), raced...), err
}

// measureTakeover crashes a node that holds nearly all resources, and times the takeover by the two others.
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
		return rows, nil // the baselines would take minutes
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

// measureLeaderLoss kills the leader of a three-member etcd. No resource may stop.
func measureLeaderLoss(ctx context.Context, s *inProcessStage) ([]row, error) {
	if err := s.fill(ctx); err != nil {
		return nil, err
	}
	if err := sleep(ctx, 3*time.Second); err != nil { // let renewals reach their steady rhythm
		return nil, err
	}
	victim, err := findLeader(ctx, s.client)
	if err != nil {
		return nil, err
	}
	before := s.Ever()
	s.b.etcd[victim].close()
	at := time.Now()
	if err := s.awaitWritable(ctx); err != nil {
		return nil, err
	}
	took := time.Since(at)
	if err := sleep(ctx, 2*s.b.ttl); err != nil { // long enough for any trust window to run out
		return nil, err
	}
	stopped := s.Ever() - before // each stopped resource has restarted
	return []row{
		valueRow("kill -9 of etcd's leader, of three members: resources stopped", s.n, float64(stopped), "").exactly(0),
		valueRow("  terms lost", s.n, float64(s.TermsLost()), "").exactly(0),
		secondsRow("  until etcd took a write again", s.n, took),
		secondsRow("  slowest round of renewals", s.n, s.Renewed.Spread().Max),
	}, nil
}

// findLeader returns the index of the etcd member that is the leader.
func findLeader(ctx context.Context, client *clientv3.Client) (int, error) {
	for i, endpoint := range client.Endpoints() {
		status, err := client.Status(ctx, endpoint)
		if err != nil {
			return 0, fmt.Errorf("find etcd's leader: %w", err)
		}
		if status.Leader == status.Header.MemberId {
			return i, nil
		}
	}
	return 0, errors.New("find etcd's leader: no member leads")
}

// awaitWritable waits until a put succeeds.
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

// measureMoves lets a fourth node join and leave, and measures the moves and the hand-off downtime. The runners only
// wait, so the downtime includes no time to stop or dial.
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
	if err := sleep(ctx, 3*time.Second); err != nil { // catch any unnecessary late moves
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
	gaps := benchmark.SpreadOf(s.Gaps(joined))
	if err := s.b.writeChart("balance", func() chart { return balanceChart(s.Since(0), began, leftAt) }); err != nil {
		return nil, err
	}
	return []row{
		valueRow(fmt.Sprintf("join of a fourth node: moves (%d) above the minimum", join), s.n, float64(join-s.n/(nodes+1)), "").exactly(0),
		valueRow("  largest share minus smallest", s.n, float64(spread), "").atMost(1),
		valueRow(fmt.Sprintf("its leave: moves (%d) above the minimum", leave), s.n, float64(leave-held), "").exactly(0),
		valueRow("  largest share minus smallest", s.n, float64(s.imbalance(nodes)), "").atMost(1),
		secondsRow("  it had left after", s.n, took),
		secondsRow(fmt.Sprintf("hand-off, %d in all: time without a runner, p99", gaps.Count), s.n, gaps.P99).atMost(0.05),
		secondsRow("  longest", s.n, gaps.Max),
		secondsRow("  median", s.n, gaps.P50),
	}, nil
}

// imbalance returns the difference between the largest and the smallest share of the nodes.
func (s *inProcessStage) imbalance(nodes int) int {
	least, most := s.n, 0
	for i := range nodes {
		held := s.Held(nodeID(i))
		least, most = min(least, held), max(most, held)
	}
	return most - least
}

// measureSteadyState measures the lease renewals and writes of an idle cluster, as etcd counts them.
func measureSteadyState(ctx context.Context, s *inProcessStage) ([]row, error) {
	const span = 15 * time.Second
	if err := s.fill(ctx); err != nil {
		return nil, err
	}
	if err := sleep(ctx, 5*time.Second); err != nil { // let balancing finish and intake leases expire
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
	own := len(leases.Leases) - (s.n+999)/1000 // exclude the specs' leases, which are not renewed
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
		// the span may contain one extra round
		valueRow(fmt.Sprintf("idle: keepalives for each of %d leases of three nodes", own), s.n, rate, "/s").atMost(2.02),
		valueRow("  writes in 15 s", s.n, float64(revThen-rev), "").exactly(0),
	}, nil
}

// readCounters returns etcd's count of lease renewals, and its revision.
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

// measureViewMemory measures the heap that a node uses for each resource that other nodes hold. It compares this
// process's heap before and after it starts a node that only watches.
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

// heapInUse collects garbage, and returns the bytes allocated on this process's heap.
func heapInUse() int64 {
	runtime.GC()
	runtime.GC() // also collect what finalizers and pools released
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
