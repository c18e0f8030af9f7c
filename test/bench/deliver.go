//go:build linux

package main

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/drm-cluster/drm/measure"
	"github.com/drm-cluster/drm/resources/post"
	"github.com/drm-cluster/drm/test/fleet"
)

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
