//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os/exec"
	"sync/atomic"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/fleet"
)

// startDRM starts an etcd member and a node, and creates the workload's resources.
func startDRM(ctx context.Context, c *contestant) error {
	etcd, client, err := startEtcd(c.dir, 1)
	if err != nil {
		return err
	}
	c.onClose(func() { closeEtcd(etcd, client) })
	f, err := fleet.New(fleet.Config{
		Program: c.program, Dir: c.dir, Client: client, Prefix: "/drm/",
		Prepare: func(_ string, cmd *exec.Cmd) { c.attachCommand(cmd) },
	})
	if err != nil {
		return err
	}
	c.onClose(f.Close)
	node, err := f.Start(ctx, nodeID(0), "--ttl="+workloadTTL, "--log-level=info")
	if err != nil {
		return err
	}
	c.pid, c.storePIDs = node.Supervisor.PID, append(c.storePIDs, etcd[0].cmd.Process.Pid)
	var lastID atomic.Int64
	c.publish = func(ctx context.Context, webhook int, events []json.RawMessage) error {
		url := "http://" + node.Address + "/v1/events/" + topic(webhook)
		if len(events) == 1 && !c.lifelike {
			return postJSON(ctx, url, "application/json", events[0])
		}
		var batch []object
		for _, data := range events {
			id := fmt.Sprint("e", lastID.Add(1))
			if c.randomIDs {
				id = rand.Text()
			}
			batch = append(batch, object{"specversion": "1.0", "id": id, "source": "s", "type": "trade", "data": data})
		}
		return postJSON(ctx, url, "application/cloudevents-batch+json", batch)
	}
	specs := map[string]string{}
	for i := range c.n {
		kind, spec := c.makeSpec(i, c.urlPrefix(i), c.redisAddr)
		specs[cluster.ResourcePath(cluster.Key{Kind: kind, ID: fmt.Sprint("r", i)})] = spec
	}
	return f.PutAll(ctx, specs)
}

// makeSpec returns the workload's resource number i.
func (w *workload) makeSpec(i int, urlPrefix, redisAddr string) (kind, spec string) {
	sink := `, "sink": {"type": "stdout"}`
	if w.toRedis {
		sink = fmt.Sprintf(`, "sink": {"type": "redis", "url": "redis://%s", "stream": %q}`, redisAddr, redisStream)
	}
	var more string
	switch w.source {
	case fromWebsockets:
		kind, more = "websocket", sink
	case fromPolls:
		kind, more = "http_poll", sink+fmt.Sprintf(`, "interval": %q, "host_limit": {"concurrency": 32}`, pollInterval)
	case fromEvents:
		kind, more = "webhook", fmt.Sprintf(`, "topics": [%q], "start": "oldest"`, topic(i))
		if w.eventRate == 0 {
			more += `, "concurrency": 32`
		}
		more += `, "signing": {"keys": [{"secret": {"from_env": "HOOK_SECRET"}}]}`
	}
	if w.reuse {
		more += `, "delivery": "at_least_once", "connection": "reuse"`
	}
	if w.shaped {
		more += fmt.Sprintf(`, "filter": %q, "transform": %q`, `data.side == "buy"`, `{"sym": data.s, "id": data.t, "value": data.p * data.q}`)
	}
	return kind, fmt.Sprintf(`{"url": "%s%d", "network": {"allow_http": true}%s}`, urlPrefix, i, more)
}
