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
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/term"
	"github.com/drm-cluster/drm/resources/trim"
	"github.com/drm-cluster/drm/resources/websocket"
)

// board shows who holds what in a dev cluster, and what a crash cost. It hears from two sides: from the nodes' logs
// who runs a resource, and from the feed, which stands for the outside world, which sockets are open. It belongs
// to the dev loop.
type board struct {
	screen         *term.Screen
	feed           *feed
	nodes          []string
	external       []string // nodes that were started beside drm dev
	pids           func(node string) (worker, supervisor int)
	restartAt      map[string]time.Time // nodes that have ended, and when they are to be back
	resources      map[cluster.Key]*resourceState
	crashes        []crash
	moves          []move // recent ones that no crash summary has counted
	doubleConnects int    // how often the feed saw two sockets of one resource
	changedAt      time.Time
	summaryPrinted bool // the summary, since the last change
	visible        bool // the banner is out
	stopping       bool // nothing is told any more
}

// resourceState is one resource.
type resourceState struct {
	key                 cluster.Key
	tracked             bool // its sockets go to the feed
	node, from          string
	external            bool // node is one of the others
	epoch, printedEpoch int
	reason, gap         string
	sockets             int // open at the feed
	socketEpoch         int
	openedAt, lostAt    time.Time
}

// crash is a node that ended; its summary is due when all that it held is open elsewhere.
type crash struct {
	node string
	at   time.Time
}

// move is a followed resource whose socket has been opened under a new claim.
type move struct {
	from, reason       string
	closedAt, openedAt time.Time
}

func newBoard(s *term.Screen, f *feed, nodes []string, pids func(node string) (worker, supervisor int)) *board {
	return &board{screen: s, feed: f, nodes: nodes, pids: pids, restartAt: map[string]time.Time{}, resources: map[cluster.Key]*resourceState{}}
}

// show begins to show the state below the lines.
func (b *board) show() {
	b.visible = true
	b.screen.Footer = b.footer
	b.screen.Refresh()
}

// hide ends that, and what else is told of single resources: everything is about to be let go.
func (b *board) hide() {
	b.visible, b.stopping = false, true
	b.screen.Leave()
}

// trackSockets says that the sockets of a resource go to the feed.
func (b *board) trackSockets(key cluster.Key) { b.ensureResource(key).tracked = true }

func (b *board) ensureResource(key cluster.Key) *resourceState {
	h := b.resources[key]
	if h == nil {
		h = &resourceState{key: key}
		b.resources[key] = h
	}
	return h
}

// handleStarted takes a node's word that it runs a resource now. What nodes put for themselves is not shown, here as in
// drm get.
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

// handleStopped takes a node's word that it runs a resource no more; who took it over may have said so before.
func (b *board) handleStopped(l nodeLine) {
	h := b.resources[l.resource()]
	if h == nil || h.node != l.node.name || h.epoch != l.intField("epoch") {
		return
	}
	switch l.field("reason") {
	case "unwanted", "done", "lost":
		b.screen.Print("%s  %s  let go by %s: %s", timestamp(), h.key, h.node, l.field("reason"))
		delete(b.resources, h.key)
	}
	b.markChanged()
}

// handleSocket takes what the feed saw.
func (b *board) handleSocket(e feedEvent) {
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

// printMove prints a line about a resource that has changed hands: once, when its node and, if it is followed, the
// feed have told of the same epoch.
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
		text += fmt.Sprintf("  %s, its socket was away for %d ms", h.reason, h.openedAt.Sub(h.lostAt).Milliseconds())
	case h.gap != "":
		text += fmt.Sprintf("  %s, nobody ran it for %s", h.reason, h.gap)
	default:
		text += "  " + h.reason
	}
	b.screen.Print("%s  %s  %s  (epoch %d)", timestamp(), h.key, text, h.epoch)
}

// recordExit notes that a node has ended.
func (b *board) recordExit(node string, backIn time.Duration) {
	b.restartAt[node] = time.Now().Add(backIn)
	b.crashes = append(b.crashes, crash{node, time.Now()})
	b.markChanged()
}

// recordRestart notes that a node runs again.
func (b *board) recordRestart(node string) {
	delete(b.restartAt, node)
	b.markChanged()
}

func (b *board) markChanged() {
	b.changedAt, b.summaryPrinted = time.Now(), false
	if b.visible {
		b.screen.Refresh()
	}
}

const (
	// crashWindow is how far apart the two sides may notice the same crash.
	crashWindow = 5 * time.Second
	// settleDelay is how long nothing must have changed before a summary is worth a few lines.
	settleDelay = 700 * time.Millisecond
)

// handleTick prints what is due by time.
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

// summarizeCrash prints what a crash cost once all sockets are open again, and reports whether they are.
//
// It counts takeovers, as the page does: a socket that closed just before the crash may have been handed off, either by
// the node or to it. Hand-offs count only if there was no takeover, as when the node left in order.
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
		b.screen.Print("%s  ALL %d WEBSOCKETS OF %s ARE OPEN ELSEWHERE; the slowest was away for %d ms",
			timestamp(), len(gaps), c.node, slices.Max(gaps).Milliseconds())
	}
	return true
}

// footer is the present state below the lines of a terminal. The pids are there because the banner scrolls away.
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

// summary is the present state: a line for each node, and one with totals.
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

// formatDowntime says of a node that has ended when it is to be back.
func (b *board) formatDowntime(node string) (text string, down bool) {
	restartAt, down := b.restartAt[node]
	if left := time.Until(restartAt); left > 0 {
		return fmt.Sprintf("ended, back in %.0f s", left.Seconds()), down
	}
	return "ended", down
}

// heldByNode names what each node holds, the kind only where it is another than that of the one before.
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

// totals is the line with totals, if there is anything to count.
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
		open, followed, b.feed.received.Load(), b.doubleConnects)}
}

// pollExternalNodes has the board know of nodes that were started beside drm dev, such as a program with a kind of its own.
// Their logs are not ours to read, so etcd tells what they hold.
func (d *devCluster) pollExternalNodes() {
	rev := d.etcd.Server.KV().Rev()
	if rev == d.externalRev {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	others, claims, err := d.readExternalNodes(ctx)
	if err == nil { // else the next look is soon
		d.externalRev = rev
		d.board.updateExternal(others, claims)
	}
}

// readExternalNodes returns the live nodes that are not drm dev's, and their claims.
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

// externalClaim is a claim of a node that was started beside.
type externalClaim struct {
	cluster.ClaimValue
	epoch int
}

// changeReason is how the claim came, in the word that a node's log has for it.
func (c *externalClaim) changeReason() string {
	switch {
	case c.From != "":
		return cluster.ChangeHandOff
	case c.Lost != "":
		return cluster.ChangeTakeover
	}
	return cluster.ChangeNew
}

// updateExternal takes in which nodes are there that are not drm dev's, and all that they hold.
func (b *board) updateExternal(others []string, claims map[cluster.Key]externalClaim) {
	if !slices.Equal(others, b.external) {
		b.external = others
		b.markChanged()
	}
	for key, h := range b.resources {
		if _, held := claims[key]; !held && h.external {
			h.external = false
			h.from, h.node = h.node, "" // whoever has it now says so, if it is one of ours
			b.markChanged()
		}
	}
	delete(claims, trim.Key) // as in drm get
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
