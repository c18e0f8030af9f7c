//go:build linux

package main

import (
	"bytes"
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

// largeList is a list in one format. In row, # stands for the row's number.
type largeList struct{ format, items, start, row, end string }

var largeLists = []largeList{
	{"csv", "", "id,name,price,stock\n", "#,A thing with a name of several words,12.50,7\n", ""},
	{"json", "data.rows", `{"rows":[`, `{"id":#,"n":"thing","p":1.5,"t":[1,2],"o":{"a":1}},`, `{"id":-1}]}`},
	{"jsonl", "", "", `{"id":#,"n":"thing","p":1.5,"t":[1,2],"o":{"a":1}}` + "\n", ""},
	{"xml", "data.rss.channel.item", "<rss><channel>", `<item><id>#</id><t a="1">thing</t><p>1.5</p></item>`, "</channel></rss>"},
}

// build returns a body of nearly the given size.
func (l largeList) build(size int) []byte {
	body := []byte(l.start)
	for i := 0; len(body) < size-2*len(l.row)-len(l.end); i++ {
		body = append(body, strings.Replace(l.row, "#", strconv.Itoa(i), 1)...)
	}
	return append(body, l.end...)
}

// measureLargePolls measures by how much a worker's memory grows while s.n polls, which start together and each have a
// server of their own, deliver a list of the default max_body. The formats alternate.
func measureLargePolls(ctx context.Context, s *stage) ([]row, error) {
	maxBody, specs, finished := 10<<20, map[string]string{}, make([]atomic.Bool, s.n)
	for i := range s.n {
		list := largeLists[i%len(largeLists)]
		body := list.build(maxBody)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			finished[i].Store(r.Header.Get("If-None-Match") != "") // only a complete poll keeps the ETag
			w.Header().Set("ETag", `"same"`)
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(body))
		}))
		defer server.Close()
		specs[cluster.ResourcePath(cluster.Key{Kind: httppoll.Kind, ID: fmt.Sprint("p", i)})] = fmt.Sprintf(
			`{"url": %q, "interval": "1s", "format": %q, "emit": "items", "items": %q, "id": "data.id",
			"sink": {"type": "stdout", "format": "raw"}, "network": {"ports": [%d]}}`,
			server.URL, list.format, list.items, server.Listener.Addr().(*net.TCPAddr).Port)
	}
	node, err := s.Start(ctx, nodeID(0))
	if err != nil {
		return nil, err
	}
	before := node.Worker.RSS()
	if err := s.PutAll(ctx, specs); err != nil {
		return nil, err
	}
	for i := range finished {
		if err := waitFor(ctx, "the end of a poll", func() (bool, error) { return finished[i].Load(), nil }); err != nil {
			return nil, err
		}
	}
	growth := float64(fleet.ReadMemory(node.Worker.PID, "VmHWM") - before)
	return []row{valueRow("peak memory of polls of 10 MiB that start together, in multiples of max_body", s.n, growth/float64(maxBody), "").atMost(10)}, nil
}
