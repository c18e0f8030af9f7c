//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/testing/redistest"
)

const (
	// secretVariable gives drm and River the key that signs webhooks.
	secretVariable = "HOOK_SECRET=whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="
	redisStream    = "feed"
)

// contestant is drm or a peer, set up for one workload, with a remote side and stores of its own.
type contestant struct {
	*workload
	n             int // number of websockets, polls or webhooks
	name, program string
	startProgram  func(context.Context, *contestant) error // sets pid, and for webhooks publish

	dir       string
	log       *os.File
	remote    *remote
	hosts     tlsHosts // in front of remote, if the workload is secure
	redisAddr string   // empty unless the sink is Redis
	pid       int
	storePIDs []int // of etcd, PostgreSQL and Redis
	cleanups  []func()

	countArrived func() (int, error)                                                    // at the sink or receiver
	publish      func(ctx context.Context, webhook int, events []json.RawMessage) error // returns when they are stored

	expected int // number of messages that must have arrived so far
	costs    [turns]cost
}

// start starts the contestant in a new directory under below, and waits until it reads all its sources. The caller must
// call close, even after an error.
func (c *contestant) start(ctx context.Context, below string) (err error) {
	if c.dir, err = os.MkdirTemp(below, "contestant"); err != nil {
		return err
	}
	c.onClose(func() { _ = os.RemoveAll(c.dir) })
	if c.log, err = os.Create(filepath.Join(c.dir, "stderr")); err != nil {
		return err
	}
	c.onClose(func() { _ = c.log.Close() })
	c.remote = startRemote(c.workload)
	c.onClose(c.remote.server.Close)
	if c.secure {
		c.onClose(c.hosts.close)
		if err := c.hosts.listen(ctx, c.caFile(), c.remote.server.Config.Handler); err != nil {
			return err
		}
	}
	c.countArrived = func() (int, error) { return int(c.remote.arrived.Load()), nil }
	if c.toRedis {
		if err := c.startRedis(); err != nil {
			return err
		}
	}
	if err := c.startProgram(ctx, c); err != nil || c.source == fromEvents {
		return err
	}
	return waitFor(ctx, "the connections", func() (bool, error) {
		return len(c.remote.listFeeds()) >= c.n || int(c.remote.polls.Load()) >= c.n, nil
	})
}

func (c *contestant) caFile() string { return filepath.Join(c.dir, "ca.crt") }

// urlPrefix returns the URL of websocket, poll or webhook i, without its number.
func (c *contestant) urlPrefix(i int) string {
	plain := c.source.urlPrefix(c.remote.address)
	if c.secure {
		return strings.Replace(plain, c.remote.server.URL, c.hosts.formatOrigin(i), 1)
	}
	return plain
}

// startRedis starts the server that is the contestant's sink.
func (c *contestant) startRedis() error {
	server, err := redistest.Run(c.dir, "--save", "")
	if err != nil {
		return err
	}
	c.onClose(server.Kill)
	info, err := redis.String(server.Do("INFO", "server"))
	if err != nil {
		return err
	}
	var pid int
	_, rest, _ := strings.Cut(info, "process_id:")
	if _, err := fmt.Sscan(rest, &pid); err != nil {
		return fmt.Errorf("read the pid of Redis: %w", err)
	}
	c.redisAddr, c.storePIDs = server.Addr, append(c.storePIDs, pid)
	c.countArrived = func() (int, error) { return redis.Int(server.Do("XLEN", redisStream)) }
	return nil
}

// attachCommand makes cmd write its messages to the remote side, through a pipe, and gives it the signing key.
func (c *contestant) attachCommand(cmd *exec.Cmd) {
	cmd.Stdout, cmd.Stderr, cmd.Env = c.remote, c.log, append(cmd.Environ(), secretVariable)
	if c.secure {
		cmd.Env = append(cmd.Env, "SSL_CERT_FILE="+c.caFile())
	}
}

// startProcess starts cmd, which gets the signal stop when the contestant is closed or this process dies. user may be
// nil.
func (c *contestant) startProcess(cmd *exec.Cmd, user *syscall.Credential, stop syscall.Signal) (pid int, err error) {
	c.attachCommand(cmd)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: stop, Credential: user}
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	c.onClose(func() {
		_ = cmd.Process.Signal(stop)
		_ = cmd.Wait()
	})
	return cmd.Process.Pid, nil
}

func (c *contestant) onClose(cleanup func()) { c.cleanups = append(c.cleanups, cleanup) }

func (c *contestant) close() {
	for _, cleanup := range slices.Backward(c.cleanups) {
		cleanup()
	}
}

// explainError adds the contestant's name and the end of its log to err, unless err is nil.
func (c *contestant) explainError(err error) error {
	if err == nil || c.log == nil {
		return err
	}
	log, _ := os.ReadFile(c.log.Name())
	return fmt.Errorf("%s: %w\n%s", c.name, err, log[max(0, len(log)-2000):])
}
