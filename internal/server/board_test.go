package server

import (
	"encoding/json"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

// wrote has the store list a key.
func (n *node) wrote(path string, rev int64, value any) {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	n.records = append(n.records, cluster.Record{Path: path, Rev: rev, Value: text})
}

func TestBoard(t *testing.T) {
	n := newNode()
	at := time.Date(2026, 11, 24, 8, 0, 0, 0, time.UTC)
	n.info = cluster.ClusterInfo{Rev: 1<<53 + 1, Resources: 4}
	n.add(cluster.ResourceInfo{Key: ws("moved"), State: control.StateHeld, Holder: "b", Epoch: 7, Weight: 3})
	n.wrote("claims/websocket/moved", 7, cluster.ClaimValue{Node: "b", Arrival: cluster.Arrival{Since: at, Lost: "a", Gap: cluster.Duration(37 * time.Millisecond)}})
	n.add(cluster.ResourceInfo{Key: ws("ill"), State: control.StateHeld, Holder: "b", Epoch: 8, Weight: 1})
	n.wrote("claims/websocket/ill", 9, cluster.ClaimValue{Node: "c", From: "b"}) // newer than the view
	n.wrote("status/websocket/ill", 8, cluster.Status{Node: "b", State: "backing_off", Error: "<b>refused</b>", Since: at})
	n.add(cluster.ResourceInfo{Key: ws("back"), State: control.StateHeld, Holder: "b", Epoch: 8, Weight: 1})
	n.wrote("status/websocket/back", 8, cluster.Status{Node: "a", State: "backing_off", Error: "of its last holder", Since: at})
	n.add(cluster.ResourceInfo{Key: ws("nowhere"), State: "pending", Weight: 1, Pending: &cluster.PendingInfo{Reason: "requires", Detail: "no node has the labels", Since: at}})

	var got boardAnswer
	n.get(t, "/v1/board", &got)
	want := []boardResource{
		{Resource: "websocket/back", Holder: "b", Phase: control.Running, State: "running", Epoch: 8},
		{Resource: "websocket/ill", Holder: "b", Phase: control.Troubled, State: "backing_off", RecordedState: "backing_off", Epoch: 8, Error: "<b>refused</b>", Troubled: at},
		{Resource: "websocket/moved", Holder: "b", Phase: control.Running, State: "running", Epoch: 7, Weight: 3, Since: at, From: "a", Gap: 37},
		{Resource: "websocket/nowhere", Phase: control.Pending, State: "pending", Reason: "requires", Detail: "no node has the labels", Since: at},
	}
	if got.Rev != n.info.Rev || !reflect.DeepEqual(got.Resources, want) || got.Counts != nil {
		t.Errorf("got revision %d\n%+v\nand %v, want %d and\n%+v", got.Rev, got.Resources, got.Counts, n.info.Rev, want)
	}
}

// Of more resources than a browser takes, only those are named that somebody may have to look after.
func TestBoardOfMany(t *testing.T) {
	n := newNode()
	n.info = cluster.ClusterInfo{Rev: 9, Resources: boardMost + 1}
	for i := range pageMost + 2 {
		n.add(cluster.ResourceInfo{Key: ws(fmt.Sprint("r", i)), State: control.StateHeld, Holder: "b", Epoch: 5, Weight: 1})
	}
	n.wrote("status/websocket/r7", 8, cluster.Status{Node: "b", State: "backing_off", Error: "refused"})
	var got boardAnswer
	n.get(t, "/v1/board", &got)
	counts := []boardCount{
		{Holder: "b", Kind: "websocket", Phase: control.Troubled, State: "backing_off", Ill: true, Count: 1},
		{Holder: "b", Kind: "websocket", Phase: control.Running, State: "running", Count: pageMost + 1},
	}
	if !reflect.DeepEqual(got.Counts, counts) || len(got.Resources) != 1 || got.Resources[0].Resource != "websocket/r7" {
		t.Errorf("got %+v and %+v, want %+v and websocket/r7", got.Counts, got.Resources, counts)
	}
}
