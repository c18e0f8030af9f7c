//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/gorilla/websocket"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/benchmark"
	"github.com/drm-cluster/drm/internal/testing/builddir"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/recorder"
)

// measureKill times the failover after SIGKILL to a worker, whose supervisor then ends its term.
func measureKill(ctx context.Context, s *stage) ([]row, error) {
	if err := s.populate(ctx); err != nil {
		return nil, err
	}
	rows, err := s.measureWorkerKill(ctx, "kill -9 of a worker", "takeover")
	if err != nil {
		return nil, err
	}
	share := s.n / nodes
	took, err := s.timePlainDials(ctx, share)
	dialled := secondsRow(fmt.Sprintf("  two idle programs dial %d", share), s.n, took).baselineOf(rows[0])
	return append(rows, dialled, valueRow("  kill -9 / plain dialling", s.n, dialled.Ratio, "")), err
}

// measureHeavyKill is like measureKill, for a worker that holds nearly all resources.
func measureHeavyKill(ctx context.Context, s *stage) ([]row, error) {
	if err := s.populateFirstNode(ctx); err != nil {
		return nil, err
	}
	return s.measureWorkerKill(ctx, "kill -9 of a worker that held nearly all", "")
}

// measureWorkerKill kills the first node's worker and measures the failover.
func (s *stage) measureWorkerKill(ctx context.Context, what, picture string) ([]row, error) {
	goal := 1.0
	if s.n > 1000 {
		goal = 1.5
	}
	return s.measureFailover(ctx, what, picture, goal, func(n *fleet.Node) error {
		n.Worker.Kill()
		return nil
	})
}

// measureMachineLoss times the failover from a lost machine, beside the alternatives to drm.
func measureMachineLoss(ctx context.Context, s *stage) ([]row, error) {
	rows, err := s.loseMachine(ctx, "kill -9 of worker and supervisor", "takeover-lost", s.lossGoal(), func(n *fleet.Node) error {
		n.KillBoth()
		return nil
	})
	if err != nil {
		return nil, err
	}
	others, err := s.measureLossBaselines(ctx, rows[0])
	return append(rows, others...), err
}

// measureLeaderMachineLoss times the failover from a lost machine that also ran etcd's leader. The next leader restarts
// every lease, so the failover takes an election and a whole TTL.
func measureLeaderMachineLoss(ctx context.Context, s *stage) ([]row, error) {
	return s.loseMachine(ctx, "kill -9 of worker, supervisor and etcd's leader", "", s.leaderLossGoal(), func(n *fleet.Node) error {
		leader, err := findLeader(ctx, s.Client)
		if err != nil {
			return err
		}
		n.KillBoth()
		s.b.etcd[leader].close()
		return nil
	})
}

// lossGoal returns the longest acceptable failover from a lost machine.
func (s *stage) lossGoal() time.Duration { return s.b.ttl * 3 / 4 }

// leaderLossGoal returns the longest acceptable failover from a lost machine that also ran etcd's leader.
func (s *stage) leaderLossGoal() time.Duration { return s.b.ttl + 8*time.Second }

// loseMachine populates the stage, calls kill for the first node, and measures the failover. kill ends both worker and
// supervisor, so the other nodes must detect the loss themselves. loseMachine waits before the kill, because nodes rely
// on etcd's leader for that only once it has led for more than a TTL.
func (s *stage) loseMachine(ctx context.Context, what, picture string, goal time.Duration, kill func(*fleet.Node) error) ([]row, error) {
	if err := s.populate(ctx); err != nil {
		return nil, err
	}
	if err := sleep(ctx, 2*s.b.ttl); err != nil {
		return nil, err
	}
	rows, err := s.measureFailover(ctx, what, picture, goal.Seconds(), kill)
	if err != nil {
		return nil, err
	}
	return rows[:len(rows)-1], nil // drop etcd's CPU time: over seconds, renewals dominate it
}

// measureFrozenWorker times the failover after SIGSTOP to a worker. The supervisor kills the worker before its leases
// expire.
func measureFrozenWorker(ctx context.Context, s *stage) ([]row, error) {
	if err := s.populate(ctx); err != nil {
		return nil, err
	}
	return s.measureFailover(ctx, "SIGSTOP of a worker", "", (s.b.ttl + 2*time.Second).Seconds(), func(n *fleet.Node) error {
		return n.Worker.Stop(ctx)
	})
}

// measureFailover applies cause to the first node, and measures the time until each of its resources has reconnected.
// picture is the name of the chart to write, or empty for none.
func (s *stage) measureFailover(ctx context.Context, what, picture string, goal float64, cause func(*fleet.Node) error) ([]row, error) {
	victim := s.Nodes()[0]
	held, err := s.CountClaims(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.collectBids(ctx, victim); err != nil {
		return nil, err
	}
	before, err := s.recorded.Record(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.settle(ctx); err != nil {
		return nil, err
	}
	at, worked := time.Now(), s.b.etcdCPUTime()
	if err := cause(victim); err != nil {
		return nil, err
	}
	if err := s.awaitConnections(ctx, before.Ever+held[victim.ID]); err != nil {
		return nil, errors.Join(err, errors.New(victim.Tail()))
	}
	worked = s.b.etcdCPUTime() - worked
	record, err := s.recorded.Record(ctx)
	if err != nil {
		return nil, err
	}
	var late []time.Duration
	for _, c := range record.Since(at) {
		late = append(late, c.Opened.Sub(at))
	}
	spread := benchmark.SpreadOf(late)
	if err := s.b.writeChart(picture, func() chart { return takeoverChart(what, s.n, held[victim.ID], record, at) }); err != nil {
		return nil, err
	}
	return []row{
		secondsRow(fmt.Sprintf("%s → all its %d open elsewhere", what, held[victim.ID]), s.n, spread.Max).atMost(goal),
		secondsRow("  p99", s.n, spread.P99),
		secondsRow("  median", s.n, spread.P50),
		valueRow("  etcd's processor time for each", s.n, float64(worked.Microseconds())/float64(held[victim.ID]), "µs"),
	}, nil
}

// measureShutdown sends SIGTERM to one node and measures each resource's downtime, from the end of one connection to
// the start of the next, including the dial.
func measureShutdown(ctx context.Context, s *stage) ([]row, error) {
	if err := s.populate(ctx); err != nil {
		return nil, err
	}
	at, began := time.Now(), s.Nodes()[0]
	if err := s.collectBids(ctx, began); err != nil {
		return nil, err
	}
	code, err := began.Leave(ctx)
	if err != nil || code != 0 {
		return nil, errors.Join(err, fmt.Errorf("the node left with code %d\n%s", code, began.Tail()))
	}
	took := time.Since(at)
	if err := s.awaitConnections(ctx, 0); err != nil {
		return nil, err
	}
	rows, err := s.gapRows(ctx, "SIGTERM", at, 0.2)
	return append(rows, secondsRow("  the node had left after", s.n, took)), err
}

// measureJoin adds a fourth node, and measures the moves and the downtime of the rebalance.
func measureJoin(ctx context.Context, s *stage) ([]row, error) {
	if err := s.populate(ctx); err != nil {
		return nil, err
	}
	at := time.Now()
	if _, err := s.Start(ctx, "n4"); err != nil {
		return nil, err
	}
	if err := s.awaitBalance(ctx, nodes+1); err != nil {
		return nil, err
	}
	record, err := s.recorded.Record(ctx)
	if err != nil {
		return nil, err
	}
	moves := map[string]int{}
	most := 0
	for _, c := range record.Since(at) {
		moves[c.Resource]++
		most = max(most, moves[c.Resource])
	}
	rows, err := s.gapRows(ctx, "join of a fourth node", at, 0)
	return append(rows,
		valueRow("  resources moved", s.n, float64(len(moves)), "").exactly(float64(s.n/(nodes+1))),
		valueRow("  moves of one resource, at most", s.n, float64(most), "").exactly(1)), err
}

// measureRollingRestart stops and restarts each node in turn, as in an upgrade, and measures the downtime.
func measureRollingRestart(ctx context.Context, s *stage) ([]row, error) {
	if err := s.populate(ctx); err != nil {
		return nil, err
	}
	at := time.Now()
	for _, node := range s.Nodes()[:nodes] {
		if err := s.collectBids(ctx, node); err != nil {
			return nil, err
		}
		node.Supervisor.Signal(syscall.SIGTERM)
		if code, err := node.AwaitExit(ctx); err != nil || code != 0 {
			return nil, errors.Join(err, fmt.Errorf("node %s left with code %d\n%s", node.ID, code, node.Tail()))
		}
		if _, err := s.Start(ctx, node.ID); err != nil {
			return nil, err
		}
		if err := s.awaitBalance(ctx, nodes); err != nil {
			return nil, err
		}
	}
	took := time.Since(at)
	rows, err := s.gapRows(ctx, "rolling restart of all nodes", at, 0.2)
	return append(rows, secondsRow("  it took", s.n, took)), err
}

// gapRows returns rows for the times that resources were without a connection after since. A goal of 0 means no goal.
func (s *stage) gapRows(ctx context.Context, what string, since time.Time, goal float64) ([]row, error) {
	record, err := s.recorded.Record(ctx)
	if err != nil {
		return nil, err
	}
	var gaps []time.Duration
	for _, g := range record.Gaps(since) {
		gaps = append(gaps, g.Length)
	}
	spread := benchmark.SpreadOf(gaps)
	longest := secondsRow(fmt.Sprintf("%s, %d moves: longest time without a connection", what, len(gaps)), s.n, spread.Max)
	if goal > 0 {
		longest = longest.atMost(goal)
	}
	return []row{longest, secondsRow("  p99", s.n, spread.P99), secondsRow("  median", s.n, spread.P50)}, nil
}

// The shared connect_limit, as spec text and as numbers.
const (
	limitField = `{"group": "bench", "rate": "100/s", "burst": 50}`
	limitRate  = 100
	limitBurst = 50
)

// measureConnectLimit kills the worker that holds nearly all resources of a connect_limit group. The two other nodes
// take them over concurrently, and together must stay within the limit.
func measureConnectLimit(ctx context.Context, s *stage) ([]row, error) {
	if err := s.startNodes(ctx, []string{fmt.Sprintf("--weight=%d", cluster.MaxWeight)}, []string{"--weight=1"}); err != nil {
		return nil, err
	}
	specs := map[string]string{}
	for i := range s.n {
		id := fmt.Sprintf("r%d", i)
		specs[cluster.ResourcePath(cluster.Key{Kind: "websocket", ID: id})] = fmt.Sprintf(`{"url": %q, "connect_limit": %s}`,
			recorder.URL(s.recorded.Address, id), limitField)
	}
	filled := time.Now()
	if err := s.PutAll(ctx, specs); err != nil {
		return nil, err
	}
	if err := s.awaitConnections(ctx, 0); err != nil {
		return nil, err
	}
	victim := s.Nodes()[0]
	if err := s.collectBids(ctx, victim); err != nil {
		return nil, err
	}
	held, err := s.CountClaims(ctx)
	if err != nil {
		return nil, err
	}
	before, err := s.recorded.Record(ctx)
	if err != nil {
		return nil, err
	}
	killed := time.Now()
	victim.Worker.Kill()
	if err := s.awaitConnections(ctx, before.Ever+held[nodeID(0)]); err != nil {
		return nil, err
	}
	record, err := s.recorded.Record(ctx)
	if err != nil {
		return nil, err
	}
	moved := record.Since(killed)
	took := lastOpenedAt(moved).Sub(killed)
	ideal := time.Duration(max(0, len(moved)-limitBurst)) * time.Second / limitRate
	return []row{
		valueRow(fmt.Sprintf("as nodes start (100/s, burst 50, %s in all): most connections in any second", lastOpenedAt(before.Conns).Sub(filled).Round(time.Second)),
			s.n, float64(peakOpenRate(before.Conns)), "").atMost(limitRate + limitBurst),
		valueRow("kill -9 of the worker that held nearly all: most connections in any second", len(moved), float64(peakOpenRate(moved)), "").atMost(limitRate + limitBurst),
		secondsRow("  all of them open elsewhere", len(moved), took),
		secondsRow("  minimum that the limit allows", len(moved), ideal),
	}, nil
}

// peakOpenRate returns the largest number of connections opened within any one second.
func peakOpenRate(conns []recorder.Conn) int {
	var opened []time.Time
	for _, c := range conns {
		opened = append(opened, c.Opened)
	}
	slices.SortFunc(opened, time.Time.Compare)
	most, from := 0, 0
	for to := range opened {
		for opened[to].Sub(opened[from]) >= time.Second {
			from++
		}
		most = max(most, to-from+1)
	}
	return most
}

func lastOpenedAt(conns []recorder.Conn) time.Time {
	var latest time.Time
	for _, c := range conns {
		if c.Opened.After(latest) {
			latest = c.Opened
		}
	}
	return latest
}

// measureLossBaselines measures how long the alternatives to drm take to recover from a lost machine, with the same
// share of resources and the same TTL.
func (s *stage) measureLossBaselines(ctx context.Context, drm row) ([]row, error) {
	share := max(1, s.n/nodes)
	// outside the range that nodes watch
	locks := &inProcessStage{b: s.b, n: share, client: s.b.client, scratch: &benchmark.Scratch{Prefix: s.Prefix + "zz/"}}
	n, took, err := locks.timeMutexTakeover(ctx, func(lost *concurrency.Session) error {
		lost.Orphan()
		return nil
	})
	if err != nil {
		return nil, err
	}
	elected, writes, err := s.measureElections(ctx, share)
	return []row{
		secondsRow("  a concurrency.Mutex for each", n, took).baselineOf(drm),
		valueRow("  client-go's leader election for each", share, elected, "s").baselineOf(drm),
		valueRow("    its writes while idle", share, writes, "/s"),
	}, err
}

// measureElections runs the program in the directory election. The first build takes minutes.
func (s *stage) measureElections(ctx context.Context, n int) (seconds, writes float64, err error) {
	root, err := builddir.Root()
	if err != nil {
		return 0, 0, err
	}
	cmd := exec.CommandContext(ctx, "go", "run", ".", "-endpoint", s.b.client.Endpoints()[0], "-prefix", s.Prefix+"zz/election/",
		"-resources", fmt.Sprint(n), "-ttl", s.b.ttl.String())
	cmd.Dir, cmd.Stderr = filepath.Join(root, "test", "bench", "election"), os.Stderr
	output, err := cmd.Output()
	if err == nil {
		_, err = fmt.Sscan(string(output), &seconds, &writes)
	}
	if err != nil {
		return 0, 0, fmt.Errorf("measure client-go: %w", err)
	}
	return seconds, writes, nil
}

// dialConcurrency is the number of connections that a dialer opens concurrently.
const dialConcurrency = 64

// runDialer is the baseline that only opens websockets. It dials after the first line on standard input, and holds the
// connections until the input is closed. args are a name prefix, an address and a count.
func runDialer(args []string) error {
	name, address := args[0], args[1]
	n, err := strconv.Atoi(args[2])
	if err != nil {
		return fmt.Errorf("dial: %w", err)
	}
	fmt.Println("ready")
	input := bufio.NewReader(os.Stdin)
	if _, err := input.ReadString('\n'); err != nil {
		return fmt.Errorf("dial: %w", err)
	}
	var group sync.WaitGroup
	errs := make([]error, dialConcurrency)
	open := make([]*websocket.Conn, n) // the GC would close unreferenced connections
	for first := range dialConcurrency {
		group.Go(func() {
			for i := first; i < n && errs[first] == nil; i += dialConcurrency {
				open[i], _, errs[first] = websocket.DefaultDialer.Dial(recorder.URL(address, fmt.Sprint(name, i)), http.Header{"drm-fence": {"1"}})
			}
		})
	}
	group.Wait()
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("dial: %w", err)
	}
	_, _ = input.ReadString('\n') // returns when the parent exits
	runtime.KeepAlive(open)
	return nil
}

// timePlainDials returns how long two idle dialer processes take to open n websockets between them.
func (s *stage) timePlainDials(ctx context.Context, n int) (time.Duration, error) {
	var dialers []*helper
	for i, share := range []int{n / 2, n - n/2} {
		h, _, err := startListener(roleDialer, fmt.Sprintf("d%d-", i), s.recorded.Address, strconv.Itoa(share))
		if err != nil {
			return 0, err
		}
		defer h.close()
		dialers = append(dialers, h)
	}
	if err := s.settle(ctx); err != nil {
		return 0, err
	}
	began := time.Now()
	for _, h := range dialers {
		if _, err := fmt.Fprintln(h.stdin, "go"); err != nil {
			return 0, fmt.Errorf("start to dial: %w", err)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	if err := s.recorded.Wait(ctx, s.n+n, 0); err != nil { // as seen by the recorder, like the failover
		return 0, fmt.Errorf("wait for websockets to be dialled: %w", err)
	}
	return time.Since(began), nil
}
