//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdmain"
	"go.uber.org/zap"

	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/provider"
	"github.com/drm-cluster/drm/internal/testing/recorder"
)

const (
	roleEtcd     = "etcd"
	roleRecorder = "recorder" // argument: the file to write its CA certificate to
	roleReceiver = "receiver"
	roleDialer   = "dialer"   // arguments: name prefix, address, count
	roleProvider = "provider" // arguments: the file to write its CA certificate to, message period, chain
	roleClient   = "client"   // arguments: see runPlainClient
)

// runRole runs this process as the helper that args[0] names, and reports whether args[0] is a role. Helpers are
// separate processes so that they don't disturb the measurement. They exit when their standard input is closed, so that
// they don't outlive the benchmark.
func runRole(args []string) bool {
	if len(args) == 0 {
		return false
	}
	switch args[0] {
	case roleEtcd:
		go func() {
			_, _ = io.Copy(io.Discard, os.Stdin)
			os.Exit(0)
		}()
		etcdmain.Main(args)
	case roleRecorder:
		s, err := recorder.Start("127.0.0.1")
		exitOnError(err)
		secure, err := s.ListenTLS(args[1])
		exitOnError(err)
		fmt.Println(s.Address(), secure)
		_, _ = io.Copy(io.Discard, os.Stdin)
		s.Close()
	case roleReceiver:
		exitOnError(serveReceiver(func(address string) { fmt.Println(address) }, os.Stdin))
	case roleProvider:
		period, err := time.ParseDuration(args[2])
		exitOnError(err)
		s, err := provider.Start(provider.Config{CAFile: args[1], Period: period, Chain: provider.Chain(args[3])})
		exitOnError(err)
		fmt.Println(s.Site.Address)
		_, _ = io.Copy(io.Discard, os.Stdin)
	case roleClient:
		exitOnError(runPlainClient(args[1:]))
	case roleDialer:
		exitOnError(runDialer(args[1:]))
	default:
		return false
	}
	return true
}

func exitOnError(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// helper is a child process that runs this program in a role.
type helper struct {
	cmd    *exec.Cmd
	stdin  io.WriteCloser
	stdout *bufio.Reader
}

// startHelper starts this program in the role args[0]. The caller must call close.
func startHelper(args ...string) (*helper, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find this program: %w", err)
	}
	h := &helper{cmd: exec.Command(program, args...)}
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "ETCD_") {
			h.cmd.Env = append(h.cmd.Env, v)
		}
	}
	h.stdin, err = h.cmd.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", args[0], err)
	}
	stdout, err := h.cmd.StdoutPipe()
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", args[0], err)
	}
	h.stdout = bufio.NewReader(stdout)
	if err := h.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", args[0], err)
	}
	return h, nil
}

// close kills the helper and ignores its exit status.
func (h *helper) close() {
	_ = h.stdin.Close()
	_ = h.cmd.Process.Kill()
	_ = h.cmd.Wait()
}

// startListener starts a helper that is a server, and returns the address line that it prints once it listens.
func startListener(args ...string) (h *helper, address string, err error) {
	if h, err = startHelper(args...); err != nil {
		return nil, "", err
	}
	line, err := h.stdout.ReadString('\n')
	if err != nil {
		h.close()
		return nil, "", fmt.Errorf("start %s: %w", args[0], err)
	}
	return h, strings.TrimSpace(line), nil
}

// startEtcd starts an etcd cluster with its data under dir and fsync enabled. It returns the members and a client once
// the cluster responds.
func startEtcd(dir string, members int) (started []*helper, client *clientv3.Client, err error) {
	// Unix sockets would need no free ports, but the nodes should reach etcd over TCP, as in production.
	addresses := make([]string, 2*members)
	var endpoints, initial []string
	for i := range addresses {
		addresses[i], _, err = ports.Reserve("127.0.0.1")
		if err != nil {
			return nil, nil, err
		}
	}
	for i := range members {
		endpoints = append(endpoints, "http://"+addresses[2*i])
		initial = append(initial, fmt.Sprintf("m%d=http://%s", i, addresses[2*i+1]))
	}
	log := filepath.Join(dir, "etcd.log")
	for i, endpoint := range endpoints {
		name, peer, _ := strings.Cut(initial[i], "=")
		h, err := startHelper(roleEtcd, "--name="+name, "--data-dir="+filepath.Join(dir, name),
			"--listen-client-urls="+endpoint, "--advertise-client-urls="+endpoint,
			"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer,
			"--initial-cluster="+strings.Join(initial, ","), "--log-level=error", "--log-outputs="+log,
			"--auto-compaction-mode=periodic", "--auto-compaction-retention=5m")
		if err != nil {
			closeEtcd(started, nil)
			return nil, nil, err
		}
		started = append(started, h)
	}
	client, err = dialEtcd(endpoints)
	if err != nil {
		closeEtcd(started, nil)
		text, _ := os.ReadFile(log)
		return nil, nil, fmt.Errorf("start etcd: %w\n%s", err, text)
	}
	return started, client, nil
}

// dialEtcd returns a client once etcd responds to it.
func dialEtcd(endpoints []string) (*clientv3.Client, error) {
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, DialTimeout: 5 * time.Second, Logger: zap.NewNop()})
	if err != nil {
		return nil, err
	}
	if err := awaitEtcd(client); err != nil {
		return nil, errors.Join(err, client.Close())
	}
	return client, nil
}

// closeEtcd closes the client, which may be nil, and stops the members.
func closeEtcd(members []*helper, client *clientv3.Client) {
	if client != nil {
		_ = client.Close()
	}
	for _, m := range members {
		m.close()
	}
}

// awaitEtcd waits until a linearizable read succeeds.
func awaitEtcd(client *clientv3.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	for {
		once, stop := context.WithTimeout(ctx, time.Second)
		_, err := client.Get(once, "bench", clientv3.WithCountOnly())
		stop()
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return errors.Join(ctx.Err(), err)
		}
	}
}
