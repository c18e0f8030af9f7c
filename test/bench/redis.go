//go:build linux

package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/redistest"
)

// measureRedis creates resources that subscribe to channels of one Redis server, and counts their connections.
func measureRedis(ctx context.Context, s *stage) ([]row, error) {
	server, err := redistest.Run(s.Dir, "--save", "")
	if err != nil {
		return nil, err
	}
	defer server.Kill()
	if err := s.startNodes(ctx, nil, nil); err != nil {
		return nil, err
	}
	began := time.Now()
	if err := s.PutAll(ctx, redisSpecs(server.Addr, s.n)); err != nil {
		return nil, err
	}
	if err := awaitSubscriptions(ctx, server, s.n); err != nil {
		return nil, err
	}
	took := time.Since(began)
	clients, err := redis.String(server.Do("CLIENT", "LIST", "TYPE", "PUBSUB"))
	if err != nil {
		return nil, err
	}
	return []row{
		valueRow("connections to a redis server, of three nodes", s.n, float64(strings.Count(clients, "\n")), "").exactly(nodes),
		secondsRow("  all of their channels subscribed to, from the first put", s.n, took),
	}, nil
}

// redisSpecs returns the specs of n resources with one channel each.
func redisSpecs(addr string, n int) map[string]string {
	specs := map[string]string{}
	for i := range n {
		id := fmt.Sprintf("r%d", i)
		specs[cluster.ResourcePath(cluster.Key{Kind: "redis", ID: id})] = fmt.Sprintf(`{"url": "redis://%s", "channels": [%q]}`, addr, id)
	}
	return specs
}

// awaitSubscriptions waits until the server has subscribers on the given number of channels.
func awaitSubscriptions(ctx context.Context, server *redistest.Process, channels int) error {
	return waitFor(ctx, fmt.Sprintf("%d channels", channels), func() (bool, error) {
		found, err := redis.Strings(server.Do("PUBSUB", "CHANNELS"))
		return len(found) == channels, err
	})
}
