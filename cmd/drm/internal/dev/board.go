package dev

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/trim"
	"github.com/drm-cluster/drm/resources/websocket"
)

// board shows which node holds each resource of a dev cluster, and the downtime after a crash. It combines two sources:
// the nodes' logs show who runs a resource, and the demo server shows which sockets are really open. Only the goroutine
// of devCluster.run may use it.
type board struct {
	screen         *terminal.Screen
	demoServer     *demoServer
	nodes          []string
	external       []string // nodes that drm dev did not start
	pids           func(node string) (worker, supervisor int)
	restartAt      map[string]time.Time // nodes that have exited, with the time of their restart
	resources      map[cluster.Key]*resourceState
	crashes        []crash
	moves          []move // recent moves that no crash summary has counted
	doubleConnects int    // times that the demo server saw two sockets for one resource
	changedAt      time.Time
	summaryPrinted bool // since the last change
	visible        bool // the banner has been printed
	stopping       bool // shutting down: moves are no longer printed
}

// resourceState is the board's record of one resource.
type resourceState struct {
	key                 cluster.Key
	tracked             bool // the resource connects to the demo server
	node, from          string
	external            bool // node is an external node
	epoch, printedEpoch int
	reason, gap         string
	sockets             int // number of open connections to the demo server
	socketEpoch         int
	openedAt, lostAt    time.Time
}

// crash records a node's exit. It is summarized once all of the node's sockets are open on other nodes.
type crash struct {
	node string
	at   time.Time
}

// move records that the socket of a tracked resource was reopened under a new claim.
type move struct {
	from, reason       string
	closedAt, openedAt time.Time
}

func newBoard(s *terminal.Screen, d *demoServer, nodes []string, pids func(node string) (worker, supervisor int)) *board {
	return &board{screen: s, demoServer: d, nodes: nodes, pids: pids, restartAt: map[string]time.Time{}, resources: map[cluster.Key]*resourceState{}}
}

// show starts displaying the cluster's state in the screen's footer.
func (b *board) show() {
	b.visible = true
	b.screen.Footer = b.footer
	b.screen.Refresh()
}

// hide stops updating the footer and printing moves. It is called at shutdown, when all resources are released.
func (b *board) hide() {
	b.visible, b.stopping = false, true
	b.screen.DetachFooter()
}

// trackSockets records that a resource connects to the demo server.
func (b *board) trackSockets(key cluster.Key) { b.ensureResource(key).tracked = true }

// ensureResource returns the record for key, and creates it if necessary.
func (b *board) ensureResource(key cluster.Key) *resourceState {
	h := b.resources[key]
	if h == nil {
		h = &resourceState{key: key}
		b.resources[key] = h
	}
	return h
}

// handleStarted processes a node's log record that it has started a resource. As in drm get, trim/topics is not shown.
func (b *board) handleStarted(l nodeLine) {
	if l.resource() == trim.Key {
		return
	}
	h := b.ensureResource(l.resource())
	if l.intField("epoch") < h.epoch {
		return // the next holder's log was read first
	}
	h.from, h.node, h.epoch, h.external = cmp.Or(h.node, h.from), l.node.name, l.intField("epoch"), false
	h.reason, h.gap = l.field("reason"), l.field("gap")
	b.markChanged()
	b.printMove(h)
}

// handleStopped processes a node's log record that it has stopped a resource. The record is ignored if the next
// holder's start was seen first.
func (b *board) handleStopped(l nodeLine) {
	h := b.resources[l.resource()]
	if h == nil || h.node != l.node.name || h.epoch != l.intField("epoch") {
		return
	}
	switch l.field("reason") {
	case "unwanted", "done", "lost":
		b.screen.Print("%s  %s  released by %s: %s", timestamp(), h.key, h.node, l.field("reason"))
		delete(b.resources, h.key)
	}
	b.markChanged()
}

// handleSocket processes a connection event from the demo server, and reports a resource that has two open sockets.
func (b *board) handleSocket(e socketEvent) {
	h := b.ensureResource(cluster.Key{Kind: websocket.Kind, ID: e.id})
	if !e.open {
		h.sockets--
		h.lostAt = e.at
		b.markChanged()
		return
	}
	h.sockets++
	if h.sockets > 1 {
		b.doubleConnects++
		b.screen.Print("%s  %s  IS CONNECTED TWICE", timestamp(), h.key)
	}
	h.openedAt, h.socketEpoch = e.at, int(e.epoch)
	b.markChanged()
	b.printMove(h)
}

// printMove prints one line for each new claim. For a tracked resource, it waits until the node's log and the demo
// server have both reported the same epoch.
func (b *board) printMove(h *resourceState) {
	if b.stopping || h.epoch == 0 || h.epoch == h.printedEpoch || h.tracked && h.socketEpoch != h.epoch {
		return
	}
	h.printedEpoch = h.epoch
	text := "held by " + h.node
	if h.from != "" && h.from != h.node {
		text = h.from + " → " + h.node
	}
	switch {
	case h.tracked && !h.lostAt.IsZero():
		b.moves = append(b.moves, move{h.from, h.reason, h.lostAt, h.openedAt})
		text += fmt.Sprintf("  %s, its socket was down for %d ms", h.reason, h.openedAt.Sub(h.lostAt).Milliseconds())
	case h.gap != "":
		text += fmt.Sprintf("  %s, not running for %s", h.reason, h.gap)
	default:
		text += "  " + h.reason
	}
	b.screen.Print("%s  %s  %s  (epoch %d)", timestamp(), h.key, text, h.epoch)
}

// recordExit records that a node has exited and will be restarted after backIn.
func (b *board) recordExit(node string, backIn time.Duration) {
	b.restartAt[node] = time.Now().Add(backIn)
	b.crashes = append(b.crashes, crash{node, time.Now()})
	b.markChanged()
}

// recordRestart records that a node is running again.
func (b *board) recordRestart(node string) {
	delete(b.restartAt, node)
	b.markChanged()
}

// markChanged redraws the footer, and schedules a new summary.
func (b *board) markChanged() {
	b.changedAt, b.summaryPrinted = time.Now(), false
	if b.visible {
		b.screen.Refresh()
	}
}

const (
	// crashWindow is the longest expected time between the launcher and the demo server noticing the same crash.
	crashWindow = 5 * time.Second
	// settleDelay is how long the board must be unchanged before a summary is printed.
	settleDelay = 700 * time.Millisecond
)

// handleTick prints the crash summaries and the state summary that are due, and refreshes the footer.
func (b *board) handleTick(now time.Time) {
	b.crashes = slices.DeleteFunc(slices.Clone(b.crashes), b.summarizeCrash)
	if len(b.crashes) == 0 {
		b.moves = slices.DeleteFunc(b.moves, func(m move) bool { return now.Sub(m.openedAt) > crashWindow })
	}
	if b.visible && !b.summaryPrinted && now.Sub(b.changedAt) > settleDelay {
		b.summaryPrinted = true
		if !b.screen.IsTerminal() {
			b.screen.Print("%s", strings.Join(b.summary(), "\n"))
		}
	}
	if b.visible {
		b.screen.Refresh()
	}
}

// summarizeCrash prints the downtime that a crash caused, once all sockets are open again, and reports whether they
// are.
//
// Like the web page, it counts takeovers: a socket that closed just before the crash may have been handed off, either
// by the node or to it. Hand-offs count only if there was no takeover, as after a graceful shutdown.
func (b *board) summarizeCrash(c crash) bool {
	for _, h := range b.resources {
		unnoticed := h.node == c.node && h.sockets > 0 && h.openedAt.Before(c.at)
		moving := h.lostAt.After(c.at.Add(-crashWindow)) && (h.sockets == 0 || h.socketEpoch != h.printedEpoch)
		if h.tracked && (unnoticed || moving) {
			return false
		}
	}
	var gaps, handOffs []time.Duration
	b.moves = slices.DeleteFunc(b.moves, func(m move) bool {
		ofOther := m.from != c.node && slices.ContainsFunc(b.crashes, func(other crash) bool { return other.node == m.from })
		switch {
		case m.reason == cluster.ChangeTakeover && !ofOther:
			gaps = append(gaps, m.openedAt.Sub(m.closedAt))
		case m.from == c.node && m.closedAt.After(c.at.Add(-time.Second)):
			handOffs = append(handOffs, m.openedAt.Sub(m.closedAt))
		default:
			return false
		}
		return true
	})
	if len(gaps) == 0 {
		gaps = handOffs
	}
	if len(gaps) > 0 {
		b.screen.Print("%s  ALL %d WEBSOCKETS OF %s ARE OPEN ELSEWHERE; the slowest was down for %d ms",
			timestamp(), len(gaps), c.node, slices.Max(gaps).Milliseconds())
	}
	return true
}

// footer returns the current state, for display at the bottom of a terminal. It repeats the pids because the banner
// scrolls away.
func (b *board) footer() []string {
	lines := []string{"  NODE      WORKER  SUPERVISOR  HOLDS"}
	held := b.heldByNode()
	for _, node := range b.nodes {
		worker, supervisor := b.pids(node)
		line := fmt.Sprintf("  %-8s  %-6d  %-10d  %d  %s", node, worker, supervisor, len(held[node]), strings.Join(held[node], " "))
		if left, gone := b.formatDowntime(node); gone {
			line = fmt.Sprintf("  %-8s  -       -           %s", node, left)
		}
		lines = append(lines, line)
	}
	for _, node := range b.external {
		lines = append(lines, fmt.Sprintf("  %-8s  -       -           %d  %s", node, len(held[node]), strings.Join(held[node], " ")))
	}
	return append(lines, b.totals()...)
}

// summary returns the current state for output that is not a terminal: one line per node, and the totals.
func (b *board) summary() []string {
	var lines []string
	held := b.heldByNode()
	all := append(slices.Clone(b.nodes), b.external...)
	width := len(slices.MaxFunc(all, func(a, b string) int { return len(a) - len(b) }))
	for _, node := range all {
		line := fmt.Sprintf("  %-*s  %3d  %s", width, node, len(held[node]), strings.Join(held[node], " "))
		if left, gone := b.formatDowntime(node); gone {
			line = fmt.Sprintf("  %-*s    -  %s", width, node, left)
		}
		lines = append(lines, line)
	}
	return append(lines, b.totals()...)
}

// formatDowntime reports whether a node has exited, and returns a text with the time until its restart.
func (b *board) formatDowntime(node string) (text string, down bool) {
	restartAt, down := b.restartAt[node]
	if left := time.Until(restartAt); left > 0 {
		return fmt.Sprintf("exited, restart in %.0f s", left.Seconds()), down
	}
	return "exited", down
}

// heldByNode returns the sorted names of each node's resources. A name omits the kind if the previous name has the same
// kind.
func (b *board) heldByNode() map[string][]string {
	held := map[string][]string{}
	kind := map[string]string{}
	for _, key := range slices.SortedFunc(maps.Keys(b.resources), cluster.Key.Compare) {
		h := b.resources[key]
		if h.node == "" || h.tracked && h.sockets == 0 {
			continue
		}
		name := key.String()
		if kind[h.node] == key.Kind {
			name = key.ID
		}
		kind[h.node] = key.Kind
		held[h.node] = append(held[h.node], name)
	}
	return held
}

// totals returns the line with socket and message counts, or nil if no resource is tracked.
func (b *board) totals() []string {
	open, followed := 0, 0
	for _, h := range b.resources {
		if h.tracked {
			followed++
			open += min(h.sockets, 1)
		}
	}
	if followed == 0 {
		return nil
	}
	return []string{fmt.Sprintf("  %d of %d websockets open, %d messages received, connected twice: %d times",
		open, followed, b.demoServer.received.Load(), b.doubleConnects)}
}

// pollExternalNodes updates the board with nodes that drm dev did not start, such as a program with a custom kind.
// Their logs are not available, so their claims are read from etcd.
func (d *devCluster) pollExternalNodes() {
	rev := d.etcd.Server.KV().Rev()
	if rev == d.externalRev {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	others, claims, err := d.readExternalNodes(ctx)
	if err == nil { // after an error, the next tick retries
		d.externalRev = rev
		d.board.updateExternal(others, claims)
	}
}

// readExternalNodes returns the live nodes that drm dev did not start, and their claims.
func (d *devCluster) readExternalNodes(ctx context.Context) (others []string, claims map[cluster.Key]externalClaim, err error) {
	ids, err := d.control.NodeIDs(ctx)
	if err != nil || !slices.ContainsFunc(ids, func(id string) bool { return !slices.Contains(d.board.nodes, id) }) {
		return nil, nil, err
	}
	s, err := d.control.Snapshot(ctx)
	if err != nil {
		return nil, nil, err
	}
	for _, n := range control.LiveNodes(s) {
		if !slices.Contains(d.board.nodes, n.ID) {
			others = append(others, n.ID)
		}
	}
	reports, err := d.control.Resources(ctx, s, "")
	claims = map[cluster.Key]externalClaim{}
	for _, r := range reports {
		if r.Claim != nil && slices.Contains(others, r.Holder) {
			claims[r.Key] = externalClaim{*r.Claim, int(r.Epoch)}
		}
	}
	return others, claims, err
}

// externalClaim is a claim of a node that drm dev did not start.
type externalClaim struct {
	cluster.ClaimValue
	epoch int
}

// changeReason returns how the claim was acquired, as the reason that a node would log.
func (c *externalClaim) changeReason() string {
	switch {
	case c.From != "":
		return cluster.ChangeHandOff
	case c.Lost != "":
		return cluster.ChangeTakeover
	}
	return cluster.ChangeNew
}

// updateExternal replaces the list of external nodes and their claims, and prints the resulting moves.
func (b *board) updateExternal(others []string, claims map[cluster.Key]externalClaim) {
	if !slices.Equal(others, b.external) {
		b.external = others
		b.markChanged()
	}
	for key, h := range b.resources {
		if _, held := claims[key]; !held && h.external {
			h.external = false
			h.from, h.node = h.node, "" // if one of our nodes holds it now, its log will show that
			b.markChanged()
		}
	}
	delete(claims, trim.Key) // hidden, as in drm get
	for key, c := range claims {
		h := b.ensureResource(key)
		if h.epoch >= c.epoch {
			continue
		}
		h.from, h.node, h.epoch, h.external = h.node, c.Node, c.epoch, true
		h.reason, h.gap = c.changeReason(), ""
		if c.Gap > 0 {
			h.gap = time.Duration(c.Gap).String()
		} else if c.GapUnknown {
			h.gap = "unknown"
		}
		b.markChanged()
		b.printMove(h)
	}
}
