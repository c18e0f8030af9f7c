//go:build linux

package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/resources/httppoll"
)

// deviceList is an API with an unchanged list of devices. Each JSON response has another time, so no two are equal.
type deviceList struct {
	name, fields string
	perPage      int // 0 for one response
	isCSV        bool
	hasHeartbeat bool // each device has the time too
}

var deviceLists = []deviceList{
	{name: "in one response", fields: `"items": "data.devices"`},
	{name: "in pages of 100", perPage: 100, fields: `"items": "data.devices", "pagination": {"type": "link"}`},
	{name: "as CSV", isCSV: true, fields: `"format": "csv"`},
	{name: "with a changing member in hash_ignore", hasHeartbeat: true, fields: `"items": "data.devices", "hash_ignore": ["seen"]`},
}

// serve answers a request for a page of n devices.
func (l deviceList) serve(w http.ResponseWriter, r *http.Request, n int) {
	from, _ := strconv.Atoi(r.FormValue("from"))
	to, now, seen := n, time.Now().UnixNano(), int64(1767225600)
	if l.perPage > 0 && from+l.perPage < n {
		to = from + l.perPage
		w.Header().Set("Link", fmt.Sprintf("<?from=%d>; rel=next", to))
	}
	if l.hasHeartbeat {
		seen = now
	}
	whole, separator := `{"at":%d,"devices":[%s]}`, ","
	device := `{"id":"4f1c2a9e-77b0-4c1d-9e55-%012d","name":"Lamp %[1]d","online":true,"seen":%d,` +
		`"state":{"on":false,"brightness":80,"temperature":21.5},"tags":["home","light"]}`
	if l.isCSV {
		whole, separator = "id,name,online,seen,brightness\n%[2]s\n", "\n"
		device = "4f1c2a9e-77b0-4c1d-9e55-%012d,Lamp %[1]d,true,%d,80"
	}
	devices := make([]string, to-from)
	for i := range devices {
		devices[i] = fmt.Sprintf(device, from+i, seen)
	}
	fmt.Fprintf(w, whole, now, strings.Join(devices, separator))
}

// measureDiff compares the CPU time of emit "diff" and "items" for an unchanged list of s.n devices.
func measureDiff(ctx context.Context, s *stage) (rows []row, err error) {
	node, err := s.Start(ctx, nodeID(0))
	if err != nil {
		return nil, err
	}
	for i, list := range deviceLists {
		var perList [2]time.Duration
		for j, emit := range []string{"items", "diff"} {
			if perList[j], err = s.measureList(ctx, node.Worker.PID, list, emit, fmt.Sprint(emit, i)); err != nil {
				return nil, err
			}
		}
		rows = append(rows,
			valueRow("CPU time of emit diff for an unchanged list "+list.name, s.n, perList[1].Seconds()*1e3, "ms"),
			valueRow("  diff / items", s.n, float64(perList[1])/float64(perList[0]), "").atMost(1.2))
	}
	return rows, nil
}

// measureList returns the CPU time that the worker and etcd take for one poll of the list, by the resource id.
func (s *stage) measureList(ctx context.Context, worker int, list deviceList, emit, id string) (time.Duration, error) {
	const warmUp = 3
	measured := max(20, 200_000/int64(max(s.n, 2000))) // short lists need more polls for the clock's ticks
	var polls atomic.Int64
	used := make(chan time.Duration, 2)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !r.URL.Query().Has("from") {
			if n := polls.Add(1); n == warmUp || n == warmUp+measured {
				used <- fleet.CPUTime(worker) + s.b.etcdCPUTime()
			}
		}
		list.serve(w, r, s.n)
	}))
	defer server.Close()
	path := cluster.ResourcePath(cluster.Key{Kind: httppoll.Kind, ID: id})
	if err := s.Put(ctx, path, fmt.Sprintf(`{"url": %q, "interval": "100ms", "min_interval": "100ms", "emit": %q,
		"id": "data.id", "skip_existing": true, "network": {"ports": [%d]}, %s}`, server.URL, emit, server.Listener.Addr().(*net.TCPAddr).Port, list.fields)); err != nil {
		return 0, err
	}
	if err := waitFor(ctx, "the polls", func() (bool, error) { return len(used) == 2, nil }); err != nil {
		return 0, err
	}
	before := <-used
	return (<-used - before) / time.Duration(measured), s.Delete(ctx, path)
}
