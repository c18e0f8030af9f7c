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
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/measure"
	"github.com/drm-cluster/drm/resources/post"
	"github.com/drm-cluster/drm/resources/webhook"
	"github.com/drm-cluster/drm/test/fleet"
)

// hooks is a cluster of its own for one part about webhooks: "drm run" processes, a prefix in etcd, and a receiver, a
// process as well. Every webhook has a topic of its own.
type hooks struct {
	*fleet.Fleet
	b    *bench
	n    int // webhooks
	to   remote
	load *loader

	connection string // of the specs; empty: the default

	helper *helper // the receiver
}

// measureHooks runs one part on a stage of its own. Whatever it does, no event may come twice: only etcd and nodes are
// troubled.
func (b *bench) measureHooks(ctx context.Context, p part, n int) (rows []row, err error) {
	h, err := b.hooks(n)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, h.close()) }()
	rows, err = p.hooks(ctx, h)
	if err != nil {
		var tails []string
		for _, node := range h.Nodes() {
			tails = append(tails, node.Tail())
		}
		return nil, fmt.Errorf("%w\n%s", err, strings.Join(tails, "\n"))
	}
	seen, err := h.to.came(ctx, 0)
	return append(rows, count(p.name+": events that came twice", n, float64(seen.Twice), "").exactly(0)), err
}

func (b *bench) hooks(n int) (h *hooks, err error) {
	b.stages++
	h = &hooks{b: b, n: n}
	if h.helper, h.to.address, err = startListener(roleReceiver); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			h.helper.close()
		}
	}()
	prefix := fmt.Sprintf("/bench%d/", b.stages)
	dir := filepath.Join(b.dir, fmt.Sprintf("stage%d", b.stages))
	if err = os.Mkdir(dir, 0o755); err != nil {
		return nil, fmt.Errorf("prepare: %w", err)
	}
	store, err := lease.Open(lease.Config{Endpoints: b.client.Endpoints(), Prefix: prefix})
	if err != nil {
		return nil, err
	}
	h.load = &loader{store: store, publisher: events.NewPublisher(store)}
	h.Fleet, err = fleet.New(fleet.Config{
		Program: b.program, Dir: dir, Client: b.client, Prefix: prefix,
		Flags: []string{"--ttl=" + b.ttl.String(), "--log-level=info"},
	})
	return h, err
}

func (h *hooks) close() error {
	h.Fleet.Close()
	h.helper.close()
	return h.load.store.Close()
}

func hookKey(i int) cluster.Key { return cluster.Key{Kind: webhook.Kind, ID: fmt.Sprintf("h%d", i)} }

// put puts the webhooks, with the defaults of a spec: effectively_once, four requests at a time.
func (h *hooks) put(ctx context.Context) error {
	_, port, _ := strings.Cut(h.to.address, ":")
	specs, more := map[string]string{}, ""
	if h.connection != "" && (h.b.program != h.b.earlier || hasConnectionField(ctx, h.b.earlier)) {
		more = fmt.Sprintf(`, "connection": %q`, h.connection)
	}
	for i := range h.n {
		specs[cluster.ResourcePath(hookKey(i))] = fmt.Sprintf(
			`{"url": %q, "topics": [%q], "start": "oldest", "network": {"allow_http": true, "ports": [%s]}%s}`, h.to.url(hookKey(i).ID), topic(i), port, more)
	}
	return h.PutAll(ctx, specs)
}

// webhookClaims is what the claims on webhooks begin with. There are others: a node that holds a webhook has another
// resource trim the log.
const webhookClaims = "claims/webhook/"

// claimed returns once all webhooks are held.
func (h *hooks) claimed(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, within)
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
	// posters is how many requests the plain program has under way at a time: as many as a node to one host, at the
	// most.
	posters = 256
	// each is how many events a webhook is given to deliver as fast as it can.
	each = 50
)

// deliveries measures both connection modes, each with a cluster and a receiver of its own.
func deliveries(ctx context.Context, h *hooks) ([]row, error) {
	reuse, err := h.measureMode(ctx, post.Reuse, "a plain keep-alive POST loop", 0.45)
	if err != nil {
		return nil, err
	}
	h.Fleet.Close()
	fresh, err := h.b.measureHooks(ctx, part{name: "fresh", hooks: func(ctx context.Context, h *hooks) ([]row, error) {
		return h.measureMode(ctx, post.Fresh, "a plain POST loop with a connection for each request", 0.6)
	}}, h.n)
	return append(reuse, fresh...), err
}

// measureMode compares one node that delivers a backlog with a plain program that uses connections alike, and measures
// the delivery lag at half of the node's rate.
func (h *hooks) measureMode(ctx context.Context, mode, baseline string, goal float64) ([]row, error) {
	h.connection = mode
	plain, plainUse, err := h.plain(ctx, baseline)
	if err != nil {
		return nil, err
	}
	own, use, err := h.guarded(ctx, each*h.n)
	if err != nil {
		return nil, err
	}
	again, againUse, err := h.plain(ctx, baseline) // before and after, since a shared machine's speed drifts
	if err != nil {
		return nil, err
	}
	plain.Value, plainUse.Value = (plain.Value+again.Value)/2, (plainUse.Value+againUse.Value)/2
	n, err := h.load.trickle(ctx, own.Value/2, h.n, 10*time.Second)
	if err != nil {
		return nil, err
	}
	half, err := h.to.came(ctx, n)
	if err != nil {
		return nil, err
	}
	lag := measure.SpreadOf(half.Lags)
	return []row{
		own, plain.against(own), count("  "+mode+" / plain loop", h.n, own.Value/plain.Value, "").atLeast(goal),
		use, plainUse.against(use),
		seconds(fmt.Sprintf("  lag from publishing to the POST at half of that rate, %.0f events a second: p50", own.Value/2), h.n, lag.P50),
		seconds("  p99", h.n, lag.P99),
		seconds("  longest", h.n, lag.Max),
	}, nil
}

// portUse delivers 2,000 events a second to one host for two minutes, each on a fresh connection, and counts the node's
// ports that wait in TIME_WAIT at the end. Linux has 28,000 for one host, and holds each for a minute.
func portUse(ctx context.Context, h *hooks) ([]row, error) {
	if err := h.put(ctx); err != nil {
		return nil, err
	}
	if _, err := h.Start(ctx, nodeID(0)); err != nil {
		return nil, err
	}
	n, err := h.load.trickle(ctx, 2000, h.n, 2*time.Minute)
	if err != nil {
		return nil, err
	}
	all, err := h.to.came(ctx, n)
	if err != nil {
		return nil, err
	}
	sockets, err := os.ReadFile("/proc/net/tcp")
	if err != nil {
		return nil, err
	}
	const timeWait = "06"
	waiting := strings.Count(string(sockets), fmt.Sprintf(":%04X %s ", netip.MustParseAddrPort(h.to.address).Port(), timeWait))
	return []row{
		perSecond("deliveries on fresh connections, for two minutes", h.n, all.Posts, all.Last.Sub(all.First)),
		count("  the node's ports in TIME_WAIT at the end", h.n, float64(waiting), "").atMost(1000),
	}, nil
}

// guarded has one node deliver what was published before it started, and tells how fast that went and what it used.
func (h *hooks) guarded(ctx context.Context, posts int) (rate, use row, err error) {
	if err := h.load.fill(ctx, posts, h.n); err != nil {
		return rate, use, err
	}
	if err := h.put(ctx); err != nil {
		return rate, use, err
	}
	node, err := h.Start(ctx, nodeID(0))
	if err != nil {
		return rate, use, err
	}
	return h.pace(ctx, "connection "+h.connection+": deliveries, effectively_once, 1 KiB, one node", "  the node's processor time for each", posts, node.Worker.PID)
}

// plain has the plain program call the receiver as often as the webhooks will.
func (h *hooks) plain(ctx context.Context, what string) (rate, use row, err error) {
	posts := each * h.n
	poster, err := startHelper(rolePoster, h.to.address, fmt.Sprint(posters), fmt.Sprint(posts), fmt.Sprint(h.connection == post.Fresh))
	if err != nil {
		return rate, use, err
	}
	defer poster.close()
	return h.pace(ctx, what, "  the plain program's processor time for each", posts, poster.cmd.Process.Pid)
}

// pace tells how many POSTs a second come from a process, and how much processor time it uses for each, once a tenth of
// them has come: what a program does to start, and a node to take a thousand webhooks, is no part of a POST. The
// receiver begins anew afterwards.
func (h *hooks) pace(ctx context.Context, what, uses string, posts, pid int) (rate, use row, err error) {
	begun, err := h.to.came(ctx, posts/10)
	if err != nil {
		return rate, use, err
	}
	before := fleet.ProcessorTime(pid)
	all, err := h.to.came(ctx, posts)
	if err != nil {
		return rate, use, err
	}
	used, done := fleet.ProcessorTime(pid)-before, all.Posts-begun.Posts
	if all.Twice > 0 {
		return rate, use, fmt.Errorf("%s: %d events came twice", what, all.Twice)
	}
	what = fmt.Sprintf("%s; %d at a time at the most", what, all.Most)
	return perSecond(what, h.n, done, all.Last.Sub(begun.Last)), count(uses, h.n, float64(used.Microseconds())/float64(done), "µs"), h.to.reset(ctx)
}

// idleHooks: what webhooks cost for which nothing is published.
func idleHooks(ctx context.Context, h *hooks) ([]row, error) {
	const span = 15 * time.Second
	if _, err := h.Start(ctx, nodeID(0)); err != nil {
		return nil, err
	}
	if err := calm(ctx, idle); err != nil {
		return nil, err
	}
	empty := h.rss()
	if err := h.put(ctx); err != nil {
		return nil, err
	}
	if err := h.claimed(ctx); err != nil {
		return nil, err
	}
	if err := calm(ctx, idle); err != nil {
		return nil, err
	}
	full := h.rss()
	before, err := h.Client.Get(ctx, h.Prefix)
	if err != nil {
		return nil, fmt.Errorf("read revision: %w", err)
	}
	if err := calm(ctx, span); err != nil {
		return nil, err
	}
	after, err := h.Client.Get(ctx, h.Prefix)
	if err != nil {
		return nil, fmt.Errorf("read revision: %w", err)
	}
	return []row{
		count(fmt.Sprintf("idle webhooks: writes to etcd in %v", span), h.n, float64(after.Header.Revision-before.Header.Revision), "").exactly(0),
		count("  memory of each, on its holder", h.n, float64(full-empty)/float64(h.n)/(1<<10), "KiB"),
	}, nil
}

func (h *hooks) rss() (sum int64) {
	for _, n := range h.Nodes() {
		sum += n.Supervisor.RSS() + n.Worker.RSS()
	}
	return sum
}

// backlog is how many undelivered events a holder leaves behind when it dies.
const backlog = 10_000

// resume: the holder dies with undelivered events, some of them on their way: what it has sent was answered by nobody.
func resume(ctx context.Context, h *hooks) ([]row, error) {
	if err := errors.Join(h.to.mute(ctx), h.put(ctx)); err != nil {
		return nil, err
	}
	first, err := h.Start(ctx, nodeID(0), fmt.Sprintf("--weight=%d", cluster.MaxWeight))
	if err != nil {
		return nil, err
	}
	if err := h.claimed(ctx); err != nil {
		return nil, err
	}
	if err := h.load.fill(ctx, backlog, h.n); err != nil {
		return nil, err
	}
	if _, err := h.Start(ctx, nodeID(1), "--weight=1"); err != nil {
		return nil, err
	}
	// No more than a client's connections carry. A webhook gets several at once, so that up to three may be left over.
	if _, err := h.to.came(ctx, min(4*h.n, posters-3)); err != nil {
		return nil, err
	}
	watching, stop := context.WithTimeout(ctx, within)
	defer stop()
	claims := h.Client.Watch(clientv3.WithRequireLeader(watching), h.Prefix+webhookClaims, clientv3.WithPrefix(), clientv3.WithFilterDelete())
	first.Worker.Kill()
	before, err := h.to.came(ctx, 0)
	if err == nil {
		err = h.to.unmute(ctx)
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
			claimed[runOf(path.Base(string(e.Kv.Key)), fmt.Sprint(e.Kv.ModRevision))] = time.Now()
		}
	}
	all, doubt, err := h.resumed(ctx, before.Posts)
	if err != nil {
		return nil, err
	}
	return h.resumeRows(all, doubt, before.Posts, claimed), nil
}

// resumed returns once all is delivered but what was on its way when its holder died: that is in doubt, and stays so.
// Some of it had arrived before.
func (h *hooks) resumed(ctx context.Context, before int) (all tally, doubt int, err error) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	for err == nil {
		if doubt, err = h.inDoubt(ctx); err != nil {
			break
		}
		if all, err = h.to.came(ctx, 0); err != nil || all.Posts-all.Twice+doubt-before == backlog {
			break
		}
		err = calm(ctx, 50*time.Millisecond) // two that move: when the last one came is known afterwards
	}
	return all, doubt, err
}

func (h *hooks) inDoubt(ctx context.Context) (n int, err error) {
	answer, err := h.Client.Get(ctx, h.Prefix+"state/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return 0, fmt.Errorf("read what is in doubt: %w", err)
	}
	for _, kv := range answer.Kvs {
		if strings.Contains(string(kv.Key), "/doubt/") {
			n++
		}
	}
	return n, nil
}

// resumeRows tells how long after its claim each webhook went on, and when all was done. A webhook of which nothing was
// left, or all in doubt, has no first POST.
func (h *hooks) resumeRows(all tally, doubt, before int, claimed map[string]time.Time) []row {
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
	spread, took := measure.SpreadOf(late), all.Last.Sub(began)
	return []row{
		seconds(fmt.Sprintf("kill -9 of a holder with %d undelivered events: from the claim to the first POST, longest", backlog), h.n, spread.Max).atMost(1),
		seconds("  median", h.n, spread.P50),
		seconds(fmt.Sprintf("  from the first claim until all but %d in doubt were delivered", doubt), h.n, took),
		perSecond("  deliveries", h.n, all.Posts-before, took),
	}
}
