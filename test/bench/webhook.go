//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/benchmark"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/webhook"
)

// webhookStage is the cluster of one webhook part: "drm run" processes, an etcd prefix and a receiver process. Each
// webhook has its own topic.
type webhookStage struct {
	*fleet.Fleet
	b        *bench
	n        int // number of webhooks
	receiver receiverClient
	load     *loader

	connection string // the specs' "connection" field; empty for the default

	process *helper // runs the receiver
}

// measureWebhooks runs one part on a new webhookStage, and appends a row for duplicate deliveries. There must be none,
// because no part disturbs the receiver.
func (b *bench) measureWebhooks(ctx context.Context, p part, n int) (rows []row, err error) {
	h, err := b.newWebhookStage(n)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, h.close()) }()
	rows, err = p.webhooks(ctx, h)
	if err != nil {
		var tails []string
		for _, node := range h.Nodes() {
			tails = append(tails, node.Tail())
		}
		return nil, fmt.Errorf("%w\n%s", err, strings.Join(tails, "\n"))
	}
	seen, err := h.receiver.awaitPosts(ctx, 0)
	return append(rows, valueRow(p.name+": duplicate deliveries", n, float64(seen.Twice), "").exactly(0)), err
}

// newWebhookStage starts a receiver and prepares a fleet for n webhooks. It starts no nodes.
func (b *bench) newWebhookStage(n int) (h *webhookStage, err error) {
	b.stageCount++
	h = &webhookStage{b: b, n: n}
	h.process, h.receiver.address, err = startListener(roleReceiver)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			h.process.close()
		}
	}()
	prefix := fmt.Sprintf("/bench%d/", b.stageCount)
	dir := filepath.Join(b.dir, fmt.Sprintf("stage%d", b.stageCount))
	if err = os.Mkdir(dir, 0o755); err != nil {
		return nil, fmt.Errorf("prepare: %w", err)
	}
	store, err := lease.Open(lease.Config{Endpoints: b.client.Endpoints(), Prefix: prefix})
	if err != nil {
		return nil, err
	}
	h.load = &loader{store: store, publisher: eventlog.NewPublisher(store)}
	h.Fleet, err = fleet.New(fleet.Config{
		Program: b.program, Dir: dir, Client: b.client, Prefix: prefix,
		Flags: []string{"--ttl=" + b.ttl.String(), "--log-level=info"},
	})
	return h, err
}

func (h *webhookStage) close() error {
	h.Fleet.Close()
	h.process.close()
	return h.load.store.Close()
}

func hookKey(i int) cluster.Key { return cluster.Key{Kind: webhook.Kind, ID: fmt.Sprintf("h%d", i)} }

// putWebhooks creates the webhooks with the default settings: effectively_once, and four concurrent requests.
func (h *webhookStage) putWebhooks(ctx context.Context) error {
	_, port, _ := strings.Cut(h.receiver.address, ":")
	specs, more := map[string]string{}, ""
	if h.connection != "" && (h.b.program != h.b.earlierProgram || hasConnectionField(ctx, h.b.earlierProgram)) {
		more = fmt.Sprintf(`, "connection": %q`, h.connection)
	}
	for i := range h.n {
		specs[cluster.ResourcePath(hookKey(i))] = fmt.Sprintf(
			`{"url": %q, "topics": [%q], "start": "oldest", "network": {"allow_http": true, "ports": [%s]}%s}`, h.receiver.url(hookKey(i).ID), topic(i), port, more)
	}
	return h.PutAll(ctx, specs)
}

// webhookClaims is the key prefix of the claims on webhooks. It excludes the claim on the resource that trims the event
// log.
const webhookClaims = "claims/webhook/"

// awaitClaims waits until all webhooks are claimed.
func (h *webhookStage) awaitClaims(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	watching := h.Client.Watch(clientv3.WithRequireLeader(ctx), h.Prefix+webhookClaims, clientv3.WithPrefix())
	for {
		answer, err := h.Client.Get(ctx, h.Prefix+webhookClaims, clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil || int(answer.Count) == h.n {
			return err
		}
		if _, open := <-watching; !open {
			return fmt.Errorf("wait for all to be held: %w; %d are", context.Cause(ctx), answer.Count)
		}
	}
}

const (
	// postConcurrency is a node's limit of concurrent requests to one host.
	postConcurrency = 256
	// eventsPerWebhook is the size of each webhook's backlog in the throughput measurement.
	eventsPerWebhook = 50
	// backlogSettleDelay keeps the work that follows a backlog out of the lag measurement.
	backlogSettleDelay = 5 * time.Second
)

// measureDeliveries measures both connection modes, each with its own cluster and receiver.
func measureDeliveries(ctx context.Context, h *webhookStage) ([]row, error) {
	reuse, err := h.measureMode(ctx, "reuse")
	if err != nil {
		return nil, err
	}
	h.Fleet.Close()
	fresh, err := h.b.measureWebhooks(ctx, part{name: "fresh", webhooks: func(ctx context.Context, h *webhookStage) ([]row, error) {
		return h.measureMode(ctx, "fresh")
	}}, h.n)
	return append(reuse, fresh...), err
}

// measureMode measures the rate at which one node delivers a backlog, and the delivery lag at half of that rate.
func (h *webhookStage) measureMode(ctx context.Context, mode string) ([]row, error) {
	h.connection = mode
	own, use, err := h.measureNode(ctx, eventsPerWebhook*h.n)
	if err != nil {
		return nil, err
	}
	if err := sleep(ctx, backlogSettleDelay); err != nil {
		return nil, err
	}
	n, err := h.load.publishAtRate(ctx, own.Value/2, h.n, 10*time.Second)
	if err != nil {
		return nil, err
	}
	half, err := h.receiver.awaitPosts(ctx, n)
	if err != nil {
		return nil, err
	}
	lag := benchmark.SpreadOf(half.Lags)
	return []row{
		own, use,
		secondsRow(fmt.Sprintf("  lag from publishing to the POST at half of that rate, %.0f events a second: p50", own.Value/2), h.n, lag.P50).atMostEarlier(),
		secondsRow("  p99", h.n, lag.P99).atMostEarlier(),
		secondsRow("  longest", h.n, lag.Max),
	}, nil
}

// measurePortUse delivers 2,000 events a second to one host for two minutes, each on a new connection, and then counts
// the node's ports in TIME_WAIT. Linux has 28,000 ports for one host, and holds each for a minute.
func measurePortUse(ctx context.Context, h *webhookStage) ([]row, error) {
	if err := h.putWebhooks(ctx); err != nil {
		return nil, err
	}
	if _, err := h.Start(ctx, nodeID(0)); err != nil {
		return nil, err
	}
	n, err := h.load.publishAtRate(ctx, 2000, h.n, 2*time.Minute)
	if err != nil {
		return nil, err
	}
	all, err := h.receiver.awaitPosts(ctx, n)
	if err != nil {
		return nil, err
	}
	sockets, err := os.ReadFile("/proc/net/tcp")
	if err != nil {
		return nil, err
	}
	const timeWait = "06"
	waiting := strings.Count(string(sockets), fmt.Sprintf(":%04X %s ", netip.MustParseAddrPort(h.receiver.address).Port(), timeWait))
	return []row{
		rateRow("deliveries on fresh connections, for two minutes", h.n, all.Posts, all.Last.Sub(all.First)),
		valueRow("  the node's ports in TIME_WAIT at the end", h.n, float64(waiting), "").atMost(1000),
	}, nil
}

// measureNode publishes a backlog, starts one node, and returns its delivery rate and CPU time per delivery.
func (h *webhookStage) measureNode(ctx context.Context, posts int) (rate, use row, err error) {
	if err := h.load.fill(ctx, posts, h.n); err != nil {
		return rate, use, err
	}
	if err := h.putWebhooks(ctx); err != nil {
		return rate, use, err
	}
	node, err := h.Start(ctx, nodeID(0))
	if err != nil {
		return rate, use, err
	}
	return h.measureRate(ctx, posts, node.Worker.PID)
}

// measureRate returns the POST rate of the process pid and its CPU time per POST, and then resets the receiver. It
// skips the first tenth of the POSTs, to exclude start-up and the claiming of the webhooks.
func (h *webhookStage) measureRate(ctx context.Context, posts, pid int) (rate, use row, err error) {
	what := "connection " + h.connection + ": deliveries, effectively_once, 1 KiB, one node"
	begun, err := h.receiver.awaitPosts(ctx, posts/10)
	if err != nil {
		return rate, use, err
	}
	before := fleet.CPUTime(pid)
	all, err := h.receiver.awaitPosts(ctx, posts)
	if err != nil {
		return rate, use, err
	}
	used, done := fleet.CPUTime(pid)-before, all.Posts-begun.Posts
	if all.Twice > 0 {
		return rate, use, fmt.Errorf("%s: %d events came twice", what, all.Twice)
	}
	what = fmt.Sprintf("%s; %d in flight at the peak", what, all.Most)
	use = valueRow("  the node's processor time for each", h.n, float64(used.Microseconds())/float64(done), "µs")
	return rateRow(what, h.n, done, all.Last.Sub(begun.Last)), use, h.receiver.reset(ctx)
}

// measureIdleWebhooks measures the etcd writes and the memory of webhooks that receive no events.
func measureIdleWebhooks(ctx context.Context, h *webhookStage) ([]row, error) {
	const span = 15 * time.Second
	if _, err := h.Start(ctx, nodeID(0)); err != nil {
		return nil, err
	}
	if err := sleep(ctx, idleDelay); err != nil {
		return nil, err
	}
	empty := h.rss()
	if err := h.putWebhooks(ctx); err != nil {
		return nil, err
	}
	if err := h.awaitClaims(ctx); err != nil {
		return nil, err
	}
	if err := sleep(ctx, idleDelay); err != nil {
		return nil, err
	}
	full := h.rss()
	before, err := h.Client.Get(ctx, h.Prefix)
	if err != nil {
		return nil, fmt.Errorf("read revision: %w", err)
	}
	if err := sleep(ctx, span); err != nil {
		return nil, err
	}
	after, err := h.Client.Get(ctx, h.Prefix)
	if err != nil {
		return nil, fmt.Errorf("read revision: %w", err)
	}
	return []row{
		valueRow(fmt.Sprintf("idle webhooks: writes to etcd in %v", span), h.n, float64(after.Header.Revision-before.Header.Revision), "").exactly(0),
		valueRow("  memory of each, on its holder", h.n, float64(full-empty)/float64(h.n)/(1<<10), "KiB"),
	}, nil
}

func (h *webhookStage) rss() (sum int64) {
	for _, n := range h.Nodes() {
		sum += n.Supervisor.RSS() + n.Worker.RSS()
	}
	return sum
}

// backlog is the number of undelivered events when the holder is killed.
const backlog = 10_000

// measureResume kills the holder of webhooks that have a backlog and unanswered requests in flight, and measures how
// soon another node resumes delivery.
func measureResume(ctx context.Context, h *webhookStage) ([]row, error) {
	if err := errors.Join(h.receiver.mute(ctx), h.putWebhooks(ctx)); err != nil {
		return nil, err
	}
	first, err := h.Start(ctx, nodeID(0), "--balance=off")
	if err != nil {
		return nil, err
	}
	if err := h.awaitClaims(ctx); err != nil {
		return nil, err
	}
	if err := h.load.fill(ctx, backlog, h.n); err != nil {
		return nil, err
	}
	if _, err := h.Start(ctx, nodeID(1)); err != nil {
		return nil, err
	}
	// The client's connection limit caps the requests in flight. A webhook takes several connections at a time, so up
	// to three may stay unused.
	if _, err := h.receiver.awaitPosts(ctx, min(4*h.n, postConcurrency-3)); err != nil {
		return nil, err
	}
	watching, stop := context.WithTimeout(ctx, waitTimeout)
	defer stop()
	claims := h.Client.Watch(clientv3.WithRequireLeader(watching), h.Prefix+webhookClaims, clientv3.WithPrefix(), clientv3.WithFilterDelete())
	first.Worker.Kill()
	before, err := h.receiver.awaitPosts(ctx, 0)
	if err == nil {
		err = h.receiver.unmute(ctx)
	}
	if err != nil {
		return nil, err
	}
	claimed := map[string]time.Time{}
	for len(claimed) < h.n {
		answer, open := <-claims
		if !open {
			return nil, fmt.Errorf("watch claims: %w", errors.Join(answer.Err(), watching.Err()))
		}
		for _, e := range answer.Events {
			claimed[runKey(path.Base(string(e.Kv.Key)), fmt.Sprint(e.Kv.ModRevision))] = time.Now()
		}
	}
	all, doubt, err := h.awaitResumed(ctx, before.Posts)
	if err != nil {
		return nil, err
	}
	return h.resumeRows(all, doubt, before.Posts, claimed), nil
}

// awaitResumed waits until every event is delivered or in doubt. Events that were in flight at the kill stay in doubt.
// before is the number of POSTs that had arrived by then.
func (h *webhookStage) awaitResumed(ctx context.Context, before int) (all receiverStats, doubt int, err error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for err == nil {
		if doubt, err = h.countInDoubt(ctx); err != nil {
			break
		}
		if all, err = h.receiver.awaitPosts(ctx, 0); err != nil || all.Posts-all.Twice+doubt-before == backlog {
			break
		}
		err = sleep(ctx, 50*time.Millisecond) // poll both counts; the receiver records the exact times
	}
	return all, doubt, err
}

// countInDoubt returns the number of events that etcd records as in doubt.
func (h *webhookStage) countInDoubt(ctx context.Context) (n int, err error) {
	answer, err := h.Client.Get(ctx, h.Prefix+"state/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return 0, fmt.Errorf("read the events in doubt: %w", err)
	}
	for _, kv := range answer.Kvs {
		if strings.Contains(string(kv.Key), "/doubt/") {
			n++
		}
	}
	return n, nil
}

// resumeRows returns rows for the time from each webhook's claim to its first POST, and for the whole backlog. Webhooks
// without a POST, because no event was left or all were in doubt, are skipped.
func (h *webhookStage) resumeRows(all receiverStats, doubt, before int, claimed map[string]time.Time) []row {
	var late []time.Duration
	began := all.Last
	for run, at := range claimed {
		if came, ok := all.Runs[run]; ok {
			late = append(late, came.Sub(at))
		}
		if at.Before(began) {
			began = at
		}
	}
	spread, took := benchmark.SpreadOf(late), all.Last.Sub(began)
	return []row{
		secondsRow(fmt.Sprintf("kill -9 of a holder with %d undelivered events: from the claim to the first POST, longest", backlog), h.n, spread.Max).atMost(1),
		secondsRow("  median", h.n, spread.P50),
		secondsRow(fmt.Sprintf("  from the first claim until all but %d in doubt were delivered", doubt), h.n, took),
		rateRow("  deliveries", h.n, all.Posts-before, took),
	}
}
