package dev

import (
	"bytes"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/node/supervise"
)

// The banner waits for the workers' pids, and never suggests killing the pid 0, which means the user's process group.
func TestBannerNeverSuggestsKillingPidZero(t *testing.T) {
	var output bytes.Buffer
	node := &devNode{name: "node-1", supervisor: &supervise.Child{PID: 4710}}
	d := &devCluster{screen: terminal.NewScreen(&output), etcd: &devEtcd{}, demoServer: &demoServer{}, nodes: []*devNode{node}}
	d.board = newBoard(d.screen, nil, d.nodeNames(), d.pids)
	if d.printBanner(); output.Len() > 0 {
		t.Fatalf("want no banner before the worker has started, got:\n%s", &output)
	}
	d.handleExit(nodeExit{node: node})
	if got := output.String(); !strings.Contains(got, "kill -9 WORKER") || strings.Contains(got, "kill -9 0") {
		t.Errorf("want a banner without the worker's pid once the node has exited, got:\n%s", got)
	}
}

// The banner suggests killing a node other than the first, whose address it gives for the web page.
func TestBannerSparesTheNodeOfThePage(t *testing.T) {
	d := &devCluster{demoServer: &demoServer{}, nodes: []*devNode{
		{name: "node-1", worker: 11, supervisor: &supervise.Child{PID: 10}},
		{name: "node-2", worker: 21, supervisor: &supervise.Child{PID: 20}},
	}}
	if got := d.hints(); !strings.Contains(got, "Kill node-2 ") || !strings.Contains(got, "kill -9 20 21 ") {
		t.Errorf("want commands that kill node-2, got:\n%s", got)
	}
}
