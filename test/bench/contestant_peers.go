//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/drm-cluster/drm/internal/testing/ports"
)

// peer is a program that a user might choose instead of drm. Its source says what it guarantees.
type peer struct {
	name  string
	dir   string // in ./peers
	start func(context.Context, *contestant) error
}

var (
	benthos    = &peer{name: "Benthos", dir: "benthos", start: startBenthos}
	nodeScript = &peer{name: "Node.js", dir: "node", start: startNodeScript}
	river      = &peer{name: "River", dir: "river", start: startRiver}
)

// object is a JSON object.
type object = map[string]any

// startBenthos starts one stream that has an input for each websocket or poll.
func startBenthos(_ context.Context, c *contestant) error {
	var inputs []object
	for i := range c.n {
		url := fmt.Sprint(c.urlPrefix(i), i)
		if c.source == fromPolls {
			inputs = append(inputs, object{"generate": object{"interval": pollInterval.String(), "mapping": fmt.Sprintf("root = \"\"\nmeta url = %q", url)}})
		} else {
			inputs = append(inputs, object{"websocket": object{"url": url}})
		}
	}
	config := object{
		"http": object{"enabled": false}, "logger": object{"level": "error"}, "metrics": object{"none": object{}},
		"input": object{"broker": object{"inputs": inputs}}, "output": object{"stdout": object{}},
	}
	if c.n == 1 {
		config["input"] = inputs[0]
	}
	switch {
	case c.shaped:
		config["pipeline"] = object{"processors": []object{
			{"mapping": `root = if this.side == "buy" { {"sym": this.s, "id": this.t, "value": this.p * this.q} } else { deleted() }`},
		}}
	case c.source == fromPolls:
		config["cache_resources"] = []object{{"label": "seen", "memory": object{}}}
		config["pipeline"] = object{"threads": 32, "processors": []object{
			{"http": object{"url": "${! @url }", "verb": "GET"}},
			{"dedupe": object{"cache": "seen", "key": `${! @url + content().hash("xxhash64").string() }`}},
		}}
	}
	return c.startWithConfig(config, c.program, "run")
}

func startNodeScript(_ context.Context, c *contestant) error {
	config := object{"urlPrefix": c.urlPrefix(0), "count": c.n, "shaped": c.shaped, "redis": c.redisAddr, "stream": redisStream}
	if c.source == fromPolls {
		config["pollInterval"] = pollInterval.Milliseconds()
	}
	return c.startWithConfig(config, "node", filepath.Join(c.program, "feeds.js"))
}

// startWithConfig writes config to a JSON file, and starts program with arg and the file's path.
func (c *contestant) startWithConfig(config object, program, arg string) error {
	text, err := json.Marshal(config)
	if err != nil {
		return err
	}
	path := filepath.Join(c.dir, "config.json")
	if err := os.WriteFile(path, text, 0o644); err != nil {
		return err
	}
	c.pid, err = c.startProcess(exec.Command(program, arg, path), nil, syscall.SIGKILL)
	return err
}

// startRiver starts PostgreSQL and the webhook sender, and waits until the sender listens.
func startRiver(ctx context.Context, c *contestant) error {
	database, err := c.startPostgres(ctx)
	if err != nil {
		return fmt.Errorf("start PostgreSQL: %w", err)
	}
	address, release, err := ports.Reserve("127.0.0.1")
	if err != nil {
		return err
	}
	c.onClose(release)
	if c.pid, err = c.startProcess(exec.Command(c.program, database+"&pool_max_conns=8", address), nil, syscall.SIGKILL); err != nil {
		return err
	}
	c.publish = func(ctx context.Context, webhook int, events []json.RawMessage) error {
		var jobs []object
		for _, data := range events {
			jobs = append(jobs, object{"url": fmt.Sprint(c.urlPrefix(webhook), webhook), "data": data})
		}
		return postJSON(ctx, "http://"+address, "application/json", jobs)
	}
	return waitFor(ctx, "the listener", func() (bool, error) {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil, nil
	})
}
