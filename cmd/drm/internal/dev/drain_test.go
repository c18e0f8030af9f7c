package dev

import (
	"strings"
	"testing"
	"time"
)

// A node that stops gets as long for its buffers as it would under drm run.
func TestNodesKeepTheDefaultDrainTimeout(t *testing.T) {
	d := &devCluster{nodes: []*devNode{{}}, stoppingAt: time.Now().Add(-21 * time.Second)}
	if flags := strings.Join(d.nodeFlags(), " "); strings.Contains(flags, "--drain-timeout") {
		t.Errorf("want no --drain-timeout, got %s", flags)
	}
	if d.isDone() {
		t.Error("want to wait for a node that has drained for 20 s, got the end of the cluster")
	}
}
