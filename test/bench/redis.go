//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/redistest"
)

const (
	flood     = "flood"   // the channel of the throughput measurement
	floodSize = 150_000   // number of messages
	floodEnd  = "the end" // the last message
)

// measureRedis creates resources that subscribe to channels of one Redis server, and counts their connections. It then
// floods one resource that writes to standard output, and compares it with a plain subscriber.
func measureRedis(ctx context.Context, s *stage) ([]row, error) {
	dir := filepath.Join(s.b.dir, "redis")
	if err := os.Mkdir(dir, 0o755); err != nil {
		return nil, err
	}
	server, err := redistest.Run(dir, "--client-output-buffer-limit", "pubsub 0 0 0", "--save", "")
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
	if err := awaitSubscriptions(ctx, server, s.n+1); err != nil {
		return nil, err
	}
	took := time.Since(began)
	clients, err := redis.String(server.Do("CLIENT", "LIST", "TYPE", "PUBSUB"))
	if err != nil {
		return nil, err
	}
	own, err := s.timeFlood(ctx, server.Addr)
	if err != nil {
		return nil, err
	}
	bare, err := timeBareSubscriber(ctx, server.Addr)
	if err != nil {
		return nil, err
	}
	rate := rateRow("messages of one channel, published at once, to standard output", s.n, floodSize, own)
	return []row{
		valueRow("connections to a redis server, of three nodes", s.n, float64(strings.Count(clients, "\n")), "").exactly(nodes),
		secondsRow("  all of their channels subscribed to, from the first put", s.n, took),
		rate, rateRow("a loop with the library alone", s.n, floodSize, bare).baselineOf(rate),
	}, nil
}

// redisSpecs returns the specs of n resources with one channel each, and of the flooded resource.
func redisSpecs(addr string, n int) map[string]string {
	specs := map[string]string{}
	put := func(id, more string) {
		specs[cluster.ResourcePath(cluster.Key{Kind: "redis", ID: id})] = fmt.Sprintf(`{"url": "redis://%s", "channels": [%q]%s}`, addr, id, more)
	}
	for i := range n {
		put(fmt.Sprintf("r%d", i), "")
	}
	put(flood, `, "buffer": {"max_messages": 1000000, "max_bytes": "1GiB"}`)
	return specs
}

// awaitSubscriptions waits until the server has subscribers on the given number of channels.
func awaitSubscriptions(ctx context.Context, server *redistest.Process, channels int) error {
	return waitFor(ctx, fmt.Sprintf("%d channels", channels), func() (bool, error) {
		found, err := redis.Strings(server.Do("PUBSUB", "CHANNELS"))
		return len(found) == channels, err
	})
}

// timeFlood publishes the flood, and returns how long a node takes to write its last message.
func (s *stage) timeFlood(ctx context.Context, addr string) (time.Duration, error) {
	began := time.Now()
	if err := publishFlood(addr); err != nil {
		return 0, err
	}
	err := waitFor(ctx, "the last message", func() (bool, error) {
		for _, node := range s.Nodes() {
			if found, err := tailContains(node.LogPath(), 0, []byte(floodEnd)); found || err != nil {
				return found, err
			}
		}
		return false, nil
	})
	took := time.Since(began)
	for _, node := range s.Nodes() {
		m, metricsErr := node.Metrics(ctx)
		if dropped := m[`drm_messages_dropped_total{kind="redis",reason="buffer_full"}`]; metricsErr != nil || dropped > 0 {
			err = errors.Join(err, metricsErr, fmt.Errorf("%.0f messages were dropped", dropped))
		}
	}
	return took, err
}

// publishFlood publishes floodSize messages, pipelined in batches of 1,000.
func publishFlood(addr string) error {
	conn, err := redis.Dial("tcp", addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	message := strings.Repeat("x", 100)
	for i := range floodSize {
		if i == floodSize-1 {
			message = floodEnd
		}
		if err := conn.Send("PUBLISH", flood, message); err != nil {
			return err
		}
		if i%1000 == 999 {
			if _, err := conn.Do(""); err != nil {
				return err
			}
		}
	}
	_, err = conn.Do("")
	return err
}

// timeBareSubscriber publishes the flood, and returns how long a plain subscriber takes to receive its last message.
func timeBareSubscriber(ctx context.Context, addr string) (time.Duration, error) {
	conn, err := redis.DialContext(ctx, "tcp", addr)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	sub := redis.PubSubConn{Conn: conn}
	if err := sub.Subscribe(flood); err != nil {
		return 0, err
	}
	sub.Receive() // the confirmation
	published := make(chan error, 1)
	began := time.Now()
	go func() { published <- publishFlood(addr) }()
	for {
		switch m := sub.ReceiveWithTimeout(waitTimeout).(type) {
		case error:
			return 0, errors.Join(m, <-published)
		case redis.Message:
			if string(m.Data) == floodEnd {
				return time.Since(began), <-published
			}
		}
	}
}
