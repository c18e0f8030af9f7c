package dev

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/resources/trim"
)

// Two kinds may have a resource of the same id.
func TestBoardDistinguishesKinds(t *testing.T) {
	var output bytes.Buffer
	b := newBoard(terminal.NewScreen(&output), nil, []string{"node-1", "node-2"}, nil)
	for i, kind := range []string{"webhook", "websocket", "websocket"} {
		id := []string{"shop", "shop", "till"}[i]
		record := map[string]any{"kind": kind, "resource": id, "epoch": float64(i + 1), "reason": "new"}
		b.handleStarted(nodeLine{node: &devNode{name: b.nodes[i/2]}, record: record})
	}
	want := []string{"  node-1    2  webhook/shop websocket/shop", "  node-2    1  websocket/till"}
	if got := b.summary(); !slices.Equal(got, want) {
		t.Errorf("%q\n%s", got, output.String())
	}
}

// The footer keeps showing the pids, which users need for kill after the banner has scrolled away. It hides
// trim/topics.
func TestBoardFooterShowsPids(t *testing.T) {
	var output bytes.Buffer
	b := newBoard(terminal.NewScreen(&output), nil, []string{"node-1", "node-2"}, func(node string) (worker, supervisor int) {
		return map[string]int{"node-1": 4711, "node-2": 4713}[node], map[string]int{"node-1": 4710, "node-2": 4712}[node]
	})
	for i, key := range []cluster.Key{{Kind: "websocket", ID: "till"}, trim.Key} {
		record := map[string]any{"kind": key.Kind, "resource": key.ID, "epoch": float64(i + 1), "reason": "new"}
		b.handleStarted(nodeLine{node: &devNode{name: "node-1"}, record: record})
	}
	b.recordExit("node-2", 0)
	want := []string{
		"  NODE      WORKER  SUPERVISOR  HOLDS",
		"  node-1    4711    4710        1  websocket/till",
		"  node-2    -       -           exited",
	}
	if got := b.footer(); !slices.Equal(got, want) || strings.Contains(output.String(), trim.Kind) {
		t.Errorf("%s\n%s", strings.Join(got, "\n"), output.String())
	}
}

// The board shows a node that drm dev did not start, and its resources.
func TestBoardShowsExternalNodes(t *testing.T) {
	var output bytes.Buffer
	b := newBoard(terminal.NewScreen(&output), nil, []string{"node-1"}, func(string) (worker, supervisor int) { return 2, 1 })
	key := cluster.Key{Kind: "websocket", ID: "till"}
	started := func(epoch float64) {
		b.handleStarted(nodeLine{node: &devNode{name: "node-1"}, record: map[string]any{"kind": key.Kind, "resource": key.ID, "epoch": epoch, "reason": "handoff"}})
	}
	expect := func(want ...string) {
		t.Helper()
		if got := b.footer()[1:]; !slices.Equal(got, want) {
			t.Errorf("%q; want %q", got, want)
		}
	}
	started(1)
	b.updateExternal([]string{"extra"}, map[cluster.Key]externalClaim{key: {cluster.ClaimValue{Node: "extra", From: "node-1"}, 2}, trim.Key: {cluster.ClaimValue{Node: "extra"}, 3}})
	expect("  node-1    2       1           0  ", "  extra     -       -           1  websocket/till")
	b.updateExternal([]string{"extra"}, nil)
	started(4)
	expect("  node-1    2       1           1  websocket/till", "  extra     -       -           0  ")
	b.updateExternal(nil, nil)
	expect("  node-1    2       1           1  websocket/till")
	if reported := output.String(); !strings.Contains(reported, "node-1 → extra  handoff  (epoch 2)") || !strings.Contains(reported, "extra → node-1  handoff  (epoch 4)") {
		t.Errorf("reported %s", reported)
	}
}

// The summary of a crash counts the claims that the node had when it died, in whatever order logs and sockets are seen.
func TestCrashSummaryCountsTakeovers(t *testing.T) {
	for _, logFirst := range []bool{false, true} {
		var out bytes.Buffer
		b := newBoard(terminal.NewScreen(&out), nil, []string{"a", "b"}, nil)
		epoch := int64(0)
		claim := func(node, reason string, ids ...string) {
			for _, id := range ids {
				epoch++
				b.trackSockets(cluster.Key{Kind: "websocket", ID: id})
				line := nodeLine{node: &devNode{name: node}, record: map[string]any{"kind": "websocket", "resource": id, "epoch": float64(epoch), "reason": reason}}
				if logFirst {
					b.handleStarted(line)
				}
				if reason != cluster.ChangeNew {
					b.handleSocket(socketEvent{id: id, at: time.Now()})
				}
				b.handleSocket(socketEvent{id: id, epoch: epoch, open: true, at: time.Now()})
				b.handleTick(time.Now().Add(time.Second))
				if !logFirst {
					b.handleStarted(line)
				}
			}
		}
		claim("a", cluster.ChangeNew, "1", "2", "3", "4")
		claim("b", cluster.ChangeNew, "5")
		claim("b", cluster.ChangeHandOff, "1", "2")
		claim("b", cluster.ChangeTakeover, "3")
		b.recordExit("a", 0)
		claim("b", cluster.ChangeTakeover, "5", "4") // 5 had been handed to a, which died before starting it
		b.handleTick(time.Now().Add(time.Second))
		if got := out.String(); !strings.Contains(got, "ALL 3 WEBSOCKETS OF a ") {
			t.Errorf("log first: %t\n%s", logFirst, got)
		}
	}
}
