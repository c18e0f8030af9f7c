//go:build linux

package fleet

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
)

// Config configures the nodes of a fleet. The first four fields are required.
type Config struct {
	Program string           // the path that Build returned
	Dir     string           // for the nodes' logs
	Client  *clientv3.Client // a client of the nodes' etcd
	Prefix  string
	Flags   []string // added to every node's command line

	Endpoints []string                         // passed to the nodes; default: the client's
	Prepare   func(node string, cmd *exec.Cmd) // may modify a node's command before it starts
}

// WaitForEtcdFlag is a flag that makes a node wait longer for etcd at start-up, for busy machines.
const WaitForEtcdFlag = "--wait-for-etcd=3m"

// Fleet is the set of nodes of one cluster. It is not safe for concurrent use.
type Fleet struct {
	Config
	nodes    []*Node
	lifeline [2]*os.File // read end, write end
}

// New returns a fleet without nodes. Close must be called.
func New(cfg Config) (*Fleet, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("open lifeline: %w", err)
	}
	return &Fleet{Config: cfg, lifeline: [2]*os.File{r, w}}, nil
}

// Close kills all nodes and waits for their processes to exit.
func (f *Fleet) Close() {
	for _, n := range f.nodes {
		n.kill()
	}
	for _, n := range f.nodes {
		n.awaitExit()
	}
	_ = f.lifeline[0].Close()
	_ = f.lifeline[1].Close()
}

// Nodes returns the nodes in start order. A restarted node appears once for each start.
func (f *Fleet) Nodes() []*Node { return f.nodes }

// Node is one "drm run" or "drm work": a supervisor, which is our child, and its worker.
type Node struct {
	ID         string
	Address    string // of its HTTP listener; set by Ready
	Supervisor *Process
	Worker     *Process // set by Ready

	fleet  *Fleet
	log    string
	reaped sync.WaitGroup
	err    error // the result of waiting for the supervisor
}

// Launch starts a node and doesn't wait for it. As under drm dev, its specs may reach loopback, and read every file and
// variable.
func (f *Fleet) Launch(id string, flags ...string) (*Node, error) {
	first := []string{"run", "--listen=127.0.0.1:0", "--egress-allow-loopback"}
	if hasSecretEnv(f.Program) {
		first = append(first, "--secret-dir=/", "--secret-env=*")
	}
	return f.launchCommand(id, first, flags)
}

// secretEnvByProgram caches the results of hasSecretEnv.
var secretEnvByProgram sync.Map

// hasSecretEnv reports whether a program has that flag. Releases up to 0.7 don't, and allow everything by default.
func hasSecretEnv(program string) bool {
	has, _ := secretEnvByProgram.LoadOrStore(program, sync.OnceValue(func() bool {
		binary, _ := os.ReadFile(program) // running it for its help would run the tests, if it is a test binary
		return bytes.Contains(binary, []byte("--secret-env"))
	}))
	return has.(func() bool)()
}

// LaunchWork starts a "drm work" node that runs argv for each resource of kind, and doesn't wait for it. The node has
// an Address only if flags include --listen.
func (f *Fleet) LaunchWork(id, kind string, argv []string, flags ...string) (*Node, error) {
	return f.launchCommand(id, []string{"work", kind}, slices.Concat(flags, []string{"--"}, argv))
}

// launchCommand starts drm with the fleet's flags between the arguments in first and last.
func (f *Fleet) launchCommand(id string, first, last []string) (*Node, error) {
	n := &Node{ID: id, fleet: f, log: filepath.Join(f.Dir, fmt.Sprintf("%02d-%s.log", len(f.nodes), id))}
	log, err := os.OpenFile(n.log, os.O_WRONLY|os.O_CREATE|os.O_TRUNC|os.O_APPEND, 0o600)
	if err != nil {
		return nil, fmt.Errorf("start node %s: %w", id, err)
	}
	defer log.Close()
	args := slices.Concat(first, []string{
		"--node=" + id, "--lifeline=3", "--log-level=debug",
		"--endpoints=" + strings.Join(f.endpoints(), ","), "--prefix=" + f.Prefix,
	}, f.Flags, last)
	cmd := exec.Command(f.Program, args...)
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = log, log, []*os.File{f.lifeline[0]}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	for _, v := range os.Environ() {
		// Ignore the cluster that the user's shell is configured for.
		if !strings.HasPrefix(v, "DRM_") && !strings.HasPrefix(v, "ETCDCTL_") {
			cmd.Env = append(cmd.Env, v)
		}
	}
	if f.Prepare != nil {
		f.Prepare(id, cmd)
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start node %s: %w", id, err)
	}
	n.Supervisor, err = openProcess(cmd.Process.Pid)
	if err != nil {
		return nil, errors.Join(err, cmd.Process.Kill(), cmd.Wait())
	}
	n.reaped.Go(func() { n.err = cmd.Wait() })
	f.nodes = append(f.nodes, n)
	return n, nil
}

func (f *Fleet) endpoints() []string {
	if f.Endpoints != nil {
		return f.Endpoints
	}
	return f.Client.Endpoints()
}

// Start starts a node and waits until it has joined the cluster.
func (f *Fleet) Start(ctx context.Context, id string, flags ...string) (*Node, error) {
	n, err := f.Launch(id, flags...)
	if err != nil {
		return nil, err
	}
	return n, n.Ready(ctx)
}

// Ready waits until the node has registered in etcd, and sets Address and Worker.
func (n *Node) Ready(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	failed := make(chan error, 1)
	go func() {
		address, err := n.fleet.awaitRegistration(ctx, n.ID, n.Supervisor.PID)
		if err == nil {
			n.Address = address
		}
		failed <- err
	}()
	select {
	case err := <-failed:
		if err != nil {
			return fmt.Errorf("wait for node %s: %w\n%s", n.ID, err, n.Tail())
		}
	case <-n.Supervisor.Ended():
		cancel()
		<-failed
		return fmt.Errorf("wait for node %s: it exited with code %d\n%s", n.ID, n.ExitCode(), n.Tail())
	}
	return n.findWorker()
}

func (n *Node) findWorker() error {
	children := childrenOf(n.Supervisor.PID)
	if len(children) != 1 {
		return fmt.Errorf("find worker of node %s: its supervisor has %d children", n.ID, len(children))
	}
	var err error
	n.Worker, err = openProcess(children[0])
	return err
}

// ExitCode waits for the supervisor to exit and returns its exit code, or 128 plus the number of the signal that killed
// it.
func (n *Node) ExitCode() int {
	n.reaped.Wait()
	var exit *exec.ExitError
	if !errors.As(n.err, &exit) {
		return 0
	}
	if status, ok := exit.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return 128 + int(status.Signal())
	}
	return exit.ExitCode()
}

// AwaitExit waits for the node to exit by itself and returns its exit code.
func (n *Node) AwaitExit(ctx context.Context) (int, error) {
	select {
	case <-n.Supervisor.Ended():
		return n.ExitCode(), nil
	case <-ctx.Done():
		return 0, fmt.Errorf("wait for node %s to end: %w\n%s", n.ID, ctx.Err(), n.Tail())
	}
}

// Leave sends SIGTERM to the node, waits for it to exit, and returns its exit code.
func (n *Node) Leave(ctx context.Context) (int, error) {
	n.Supervisor.Signal(syscall.SIGTERM)
	return n.AwaitExit(ctx)
}

// KillBoth simulates the loss of the node's machine. It freezes the supervisor before killing both processes, so that
// neither can react to the other's death, even on a busy machine.
func (n *Node) KillBoth() {
	_ = n.Supervisor.Stop(context.Background()) // fails only if it has exited
	n.Worker.Signal(syscall.SIGKILL)
	n.Supervisor.Kill()
	<-n.Worker.Ended()
}

// Freeze stops the supervisor and the worker with SIGSTOP. The commands of "drm work" keep running.
func (n *Node) Freeze(ctx context.Context) error {
	return errors.Join(n.Supervisor.Stop(ctx), n.Worker.Stop(ctx))
}

// kill sends SIGKILL to both processes. A survivor would start a graceful shutdown, which takes time.
func (n *Node) kill() {
	if n.Worker == nil && n.Supervisor.Running() {
		_ = n.findWorker() // there may be no worker
	}
	n.Supervisor.Signal(syscall.SIGKILL)
	if n.Worker != nil {
		n.Worker.Signal(syscall.SIGKILL)
	}
}

// awaitExit waits for the supervisor and the worker to exit.
func (n *Node) awaitExit() {
	<-n.Supervisor.Ended()
	if n.Worker != nil {
		<-n.Worker.Ended()
	}
	n.reaped.Wait()
}

// LogPath returns the path of the node's log file.
func (n *Node) LogPath() string { return n.log }

// Log returns the node's whole log.
func (n *Node) Log() string {
	text, err := os.ReadFile(n.log)
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// Tail returns the end of the log.
func (n *Node) Tail() string {
	const most = 4000
	text := n.Log()
	return text[max(len(text)-most, 0):]
}

// write commits ops in one transaction, and retries if etcd times out, as it may on a busy machine. The ops must be
// idempotent.
func (f *Fleet) write(ctx context.Context, ops ...clientv3.Op) error {
	for {
		if _, err := f.Client.Txn(ctx).Then(ops...).Commit(); !errors.Is(err, rpctypes.ErrTimeout) {
			return err
		}
	}
}

// Put writes a value at a path relative to the prefix.
func (f *Fleet) Put(ctx context.Context, path, value string) error {
	if err := f.write(ctx, clientv3.OpPut(f.Prefix+path, value)); err != nil {
		return fmt.Errorf("put %.100q: %w", path, err)
	}
	return nil
}

// PutAll writes values, keyed by path, in as few transactions as possible.
func (f *Fleet) PutAll(ctx context.Context, values map[string]string) error {
	var ops []clientv3.Op
	for path, value := range values {
		ops = append(ops, clientv3.OpPut(f.Prefix+path, value))
	}
	const most = 128 // etcd's limit on operations per transaction
	for len(ops) > 0 {
		n := min(most, len(ops))
		if err := f.write(ctx, ops[:n]...); err != nil {
			return fmt.Errorf("put %d values: %w", n, err)
		}
		ops = ops[n:]
	}
	return nil
}

// Delete deletes the key at a path relative to the prefix.
func (f *Fleet) Delete(ctx context.Context, path string) error {
	if err := f.write(ctx, clientv3.OpDelete(f.Prefix+path)); err != nil {
		return fmt.Errorf("delete %q: %w", path, err)
	}
	return nil
}

// Claim is a claim as stored in etcd.
type Claim struct {
	Node  string
	Epoch int64
	Lease cluster.LeaseID
}

// Claims returns all claims, by resource.
func (f *Fleet) Claims(ctx context.Context) (map[cluster.Key]Claim, error) {
	all := f.Prefix + "claims/"
	response, err := f.Client.Get(ctx, all, clientv3.WithPrefix())
	if err != nil {
		return nil, fmt.Errorf("read claims: %w", err)
	}
	claims := map[cluster.Key]Claim{}
	for _, kv := range response.Kvs {
		kind, id, _ := strings.Cut(strings.TrimPrefix(string(kv.Key), all), "/")
		var value cluster.ClaimValue
		if err := json.Unmarshal(kv.Value, &value); err != nil {
			return nil, fmt.Errorf("read claim %s: %w", kv.Key, err)
		}
		claims[cluster.Key{Kind: kind, ID: id}] = Claim{value.Node, kv.ModRevision, cluster.LeaseID(kv.Lease)}
	}
	return claims, nil
}

// CountClaims counts the claims of each node.
func (f *Fleet) CountClaims(ctx context.Context) (map[string]int, error) {
	claims, err := f.Claims(ctx)
	held := map[string]int{}
	for _, c := range claims {
		held[c.Node]++
	}
	return held, err
}

// awaitRegistration waits until the supervisor's worker has written the node's key, and returns the node's HTTP
// address.
func (f *Fleet) awaitRegistration(ctx context.Context, id string, supervisor int) (string, error) {
	key := f.Prefix + cluster.NodePath(id)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	response, err := f.Client.Get(ctx, key)
	if err != nil {
		return "", fmt.Errorf("read %s: %w", key, err)
	}
	watch := f.Client.Watch(clientv3.WithRequireLeader(ctx), key, clientv3.WithRev(response.Header.Revision+1))
	for _, kv := range response.Kvs {
		if address, ok := addressIfWorkerOf(kv.Value, supervisor); ok {
			return address, nil
		}
	}
	for answer := range watch {
		for _, event := range answer.Events {
			if address, ok := addressIfWorkerOf(event.Kv.Value, supervisor); ok && event.Type == clientv3.EventTypePut {
				return address, nil
			}
		}
		if err := answer.Err(); err != nil {
			return "", fmt.Errorf("watch %s: %w", key, err)
		}
	}
	return "", fmt.Errorf("watch %s: %w", key, context.Cause(ctx))
}

// addressIfWorkerOf returns the address in a node key's value, and reports whether a child of supervisor wrote it. The
// key of an earlier process with the same node ID may still exist.
func addressIfWorkerOf(value []byte, supervisor int) (address string, ok bool) {
	var node cluster.Node
	if json.Unmarshal(value, &node) != nil {
		return "", false
	}
	if slices.Contains(childrenOf(supervisor), node.Process.PID) {
		return node.Address, true
	}
	return "", false
}
