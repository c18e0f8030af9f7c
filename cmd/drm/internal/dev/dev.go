// Package dev implements the tools for trying drm out: a cluster on one machine (drm dev), a websocket server (drm
// feed) and a webhook receiver (drm receive).
package dev

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node/logs"
	"github.com/drm-cluster/drm/internal/node/server"
	"github.com/drm-cluster/drm/internal/node/supervise"
	"github.com/drm-cluster/drm/lease"
)

// Default addresses of drm dev. They are also the defaults of all other commands.
const (
	DefaultEtcdAddress = "127.0.0.1:2379"
	DefaultListen      = "127.0.0.1:7376"
)

// Options are the flags of drm dev.
type Options struct {
	Nodes              int
	DataDir            string
	EtcdListen, Listen string
	DemoListen         string // empty: DefaultDemoAddress if it is free, else a free port
	Demo               bool
	Restart, TTL       time.Duration
	LogLevel           string
}

// devCluster is a running dev cluster. Only the goroutine of its run method may use its fields.
type devCluster struct {
	Options
	etcdAddress string
	screen      *terminal.Screen
	etcd        *devEtcd
	control     *control.Etcd
	demoServer  *demoServer
	board       *board
	launcher    *launcher
	nodes       []*devNode
	bannerShown bool  // the banner has been printed
	externalRev int64 // etcd revision at which external nodes were last read

	stoppingAt time.Time
}

// Run runs a dev cluster and prints its events to out, until a signal stops it.
func Run(o Options, out io.Writer, signals <-chan os.Signal) error {
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program: %w", err)
	}
	ports, err := choosePorts(o)
	if err != nil {
		return err
	}
	defer ports.close()
	d := &devCluster{Options: o, etcdAddress: ports.etcd, screen: terminal.NewScreen(out)}
	for i, address := range ports.nodes {
		d.nodes = append(d.nodes, &devNode{name: fmt.Sprintf("node-%d", i+1), listen: address})
	}
	d.etcd, err = startEtcd(d.etcdAddress, d.DataDir)
	if err != nil {
		return err
	}
	defer d.etcd.close()
	etcd := lease.Config{Endpoints: []string{d.etcdAddress}, Log: slog.New(slog.DiscardHandler)}
	d.control, err = control.Dial(etcd, control.EtcdOptions{})
	if err != nil {
		return err
	}
	defer d.control.Close()
	d.demoServer = startDemoServer(ports.demoServer)
	defer d.demoServer.close()
	d.board = newBoard(d.screen, d.demoServer, d.nodeNames(), d.pids)
	d.launcher, err = newLauncher(program, d.nodeFlags())
	if err != nil {
		return err
	}
	defer d.launcher.close()
	return d.run(signals)
}

func (d *devCluster) nodeNames() []string {
	var names []string
	for _, n := range d.nodes {
		names = append(names, n.name)
	}
	return names
}

// pids returns the pids of a node's worker and supervisor. A pid is 0 while it is unknown.
func (d *devCluster) pids(node string) (worker, supervisor int) {
	for _, n := range d.nodes {
		if n.name == node && n.supervisor != nil {
			return n.worker, n.supervisor.PID
		}
	}
	return 0, 0
}

// nodeFlags returns the flags of "drm run" that all nodes share.
func (d *devCluster) nodeFlags() []string {
	level := d.LogLevel
	if logs.Level(level) > slog.LevelInfo {
		level = "info" // the board needs the info records
	}
	return []string{
		"--endpoints=http://" + d.etcdAddress, "--ttl=" + d.TTL.String(), "--dev", "--environment=dev",
		"--egress-allow-loopback", "--secret-dir=/", "--secret-env=*", "--log-format=json", "--log-level=" + level,
	}
}

// run starts the nodes and handles events until a signal has arrived and all nodes have exited.
func (d *devCluster) run(signals <-chan os.Signal) error {
	for _, n := range d.nodes {
		if err := d.launcher.start(n); err != nil {
			return err
		}
	}
	if d.Demo {
		if err := d.putDemo(); err != nil {
			return err
		}
	}
	ticker := time.NewTicker(250 * time.Millisecond)
	defer ticker.Stop()
	for !d.isDone() {
		select {
		case line := <-d.launcher.lines:
			d.handleLine(line)
		case exit := <-d.launcher.exits:
			d.handleExit(exit)
		case e := <-d.demoServer.events:
			d.board.handleSocket(e)
		case <-signals: // includes SIGHUP, which means that the terminal was closed
			d.stopNodes()
		case err := <-d.etcd.Err():
			return fmt.Errorf("run etcd: %w", err)
		case now := <-ticker.C:
			if err := d.handleTick(now); err != nil {
				return err
			}
		}
	}
	return nil
}

// isDone reports whether shutdown has begun, and all nodes have exited or shutdownTimeout has passed.
func (d *devCluster) isDone() bool {
	if d.stoppingAt.IsZero() {
		return false
	}
	for _, n := range d.nodes {
		if !n.exited {
			return time.Since(d.stoppingAt) > shutdownTimeout
		}
	}
	return true
}

// shutdownTimeout is how long nodes may take to exit before they are killed. It exceeds the default of
// --drain-timeout, 20 s, in which they deliver their buffers.
const shutdownTimeout = 30 * time.Second

// stopNodes sends SIGTERM to all running nodes. The first call makes them leave gracefully, and the second stops them
// immediately.
func (d *devCluster) stopNodes() {
	if d.stoppingAt.IsZero() {
		d.stoppingAt = time.Now()
		d.board.hide()
		d.screen.Print("\nStopping: the nodes are releasing their resources. Press Ctrl-C again to stop immediately.")
	}
	for _, n := range d.nodes {
		if !n.exited {
			n.supervisor.Signal(syscall.SIGTERM)
		}
	}
}

// handleExit records and prints the exit of a node's supervisor. The worker's exit is printed separately, from the
// supervisor's log.
func (d *devCluster) handleExit(e nodeExit) {
	e.node.exited, e.node.exitedAt = true, time.Now()
	if !d.stoppingAt.IsZero() {
		return
	}
	d.printBanner()
	text := "its supervisor has exited"
	if e.status.Signaled() {
		text = fmt.Sprintf("its supervisor was ended by a signal (%v)", e.status.Signal())
	}
	if d.Restart > 0 {
		text += fmt.Sprintf("; the node restarts in %v", d.Restart)
	}
	d.screen.Print("%s  %s: %s", timestamp(), e.node.name, text)
	d.board.recordExit(e.node.name, d.Restart)
}

// handleTick does the periodic work: it restarts nodes that are due, and updates the board.
func (d *devCluster) handleTick(now time.Time) error {
	for _, n := range d.nodes {
		if n.exited && d.Restart > 0 && d.stoppingAt.IsZero() && now.Sub(n.exitedAt) >= d.Restart {
			if err := d.launcher.start(n); err != nil {
				return err
			}
		}
	}
	d.pollExternalNodes()
	d.board.handleTick(now)
	return nil
}

// timestampLayout is the format of the time at the start of each output line.
const timestampLayout = "15:04:05.000"

// timestamp returns the current time in timestampLayout.
func timestamp() string { return time.Now().Format(timestampLayout) }

// handleLine processes one line from a node. It prints plain output unchanged. Log records update the board, and are
// printed if they reach --log-level.
func (d *devCluster) handleLine(l nodeLine) {
	if l.record == nil {
		d.screen.Print("%s", l.text)
		return
	}
	switch message := l.field("msg"); message {
	case supervise.WorkerStarted:
		l.node.worker = l.intField("worker")
		d.board.recordRestart(l.node.name)
		if d.bannerShown {
			d.screen.Print("%s  %s runs again: supervisor %d, worker %d", timestamp(), l.node.name, l.node.supervisor.PID, l.node.worker)
		}
		d.printBanner()
	case supervise.WorkerEnded:
		if d.stoppingAt.IsZero() {
			d.screen.Print("%s  %s: %s", timestamp(), l.node.name, supervise.DescribeExit(l.intField("code")))
		}
		return
	case server.KillRequested:
		for _, n := range d.nodes {
			if n.name == l.field("of") && n.worker != 0 && !n.exited {
				d.screen.Print("%s  killing %s's worker, as requested over HTTP", timestamp(), n.name)
				_ = syscall.Kill(n.worker, syscall.SIGKILL) // the worker may have exited already
			}
		}
		return
	case string(cluster.Started):
		d.board.handleStarted(l)
	case string(cluster.Stopped):
		d.board.handleStopped(l)
	}
	if level := logs.Level(l.field("level")); level >= logs.Level(d.LogLevel) {
		d.screen.Print("%s  %s  %s", timestamp(), l.node.name, l.format())
	}
}

// printBanner prints the banner once, as soon as every node has started its worker or has exited.
func (d *devCluster) printBanner() {
	if d.bannerShown || slices.ContainsFunc(d.nodes, func(n *devNode) bool { return n.worker == 0 && !n.exited }) {
		return
	}
	d.bannerShown = true
	text := new(strings.Builder)
	fmt.Fprintf(text, "Web page with holders and history: http://%s\n\n", d.nodes[0].listen)
	fmt.Fprintf(text, "drm dev: a local %d-node cluster for experiments. Not for production.\n\n", len(d.nodes))
	table := tabwriter.NewWriter(text, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "  etcd\thttp://%s\tpid %d\t%s\n", d.etcdAddress, os.Getpid(), d.etcd.describeStorage())
	for _, n := range d.nodes {
		fmt.Fprintf(table, "  %s\thttp://%s\tworker %d\tsupervisor %d\n", n.name, n.listen, n.worker, n.supervisor.PID)
	}
	fmt.Fprintf(table, "  feed\tws://%s\t\ta websocket server that sends the time each second\n", d.demoServer.address)
	_ = table.Flush()
	text.WriteString(d.hints())
	d.screen.Print("%s", text)
	d.board.show()
}

// hints returns the example commands at the end of the banner.
func (d *devCluster) hints() string {
	n, endpoints := d.nodes[len(d.nodes)-1], "" // the node to kill; the first one serves the web page
	if d.etcdAddress != DefaultEtcdAddress {
		endpoints = " --endpoints=" + d.etcdAddress
	}
	again := "it is not restarted (--restart 0)"
	if d.Restart > 0 {
		again = fmt.Sprintf("it is restarted after %v (--restart)", d.Restart)
	}
	text := fmt.Sprintf(`
In another terminal, create a resource, see which node holds it, and remove it:
  %[5]s put%[1]s websocket/mine '{"url":"ws://%[2]s/mine"}'
  %[5]s get%[1]s
  curl -s http://%[3]s/v1/resources/websocket/mine
  %[5]s remove%[1]s websocket/mine

To try webhooks, start a receiver; it prints the next steps:
  %[5]s receive

Kill %[6]s to watch failover; %[4]s:
`, endpoints, d.demoServer.address, d.nodes[0].listen, again, programName(), n.name)
	worker, supervisor := strconv.Itoa(n.worker), strconv.Itoa(n.supervisor.PID)
	if n.worker == 0 {
		worker = "WORKER" // "kill -9 0" would end the user's own process group
	}
	for _, try := range [][2]string{
		{"kill -9 " + worker, "its worker crashes: others take over in milliseconds"},
		{"kill -9 " + supervisor + " " + worker, fmt.Sprintf("like a lost machine: others wait for its restart or until it must have stopped, usually 2/3 of --ttl (%v)", d.TTL)},
		{"kill " + supervisor, "graceful shutdown: all resources are handed off"},
		{"kill -STOP " + worker, "its worker hangs: its supervisor kills it before others take over"},
	} {
		text += fmt.Sprintf("  %-22s # %s\n", try[0], try[1])
	}
	return text + "Press Ctrl-C to stop the cluster.\n"
}

// programName returns the command that the user types to run this program.
func programName() string {
	if strings.Contains(os.Args[0], "go-build") { // started by go run
		return "go run ./cmd/drm"
	}
	return os.Args[0]
}

// demoResources is the number of resources that --demo creates: few enough to follow on the screen.
const demoResources = 12

// putDemo creates websocket resources that connect to the demo server and post their messages back to it.
func (d *devCluster) putDemo() error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	for i := range demoResources {
		key := cluster.Key{Kind: "websocket", ID: fmt.Sprintf("demo-%02d", i+1)}
		spec := fmt.Sprintf(`{"url":"ws://%[1]s/%[2]s","sink":{"type":"http","url":"http://%[1]s/sink"}}`, d.demoServer.address, key.ID)
		if err := d.control.Put(ctx, key, []byte(spec)); err != nil {
			return err
		}
		d.board.trackSockets(key)
	}
	return nil
}

// resource returns the key of the resource that the log record is about.
func (l nodeLine) resource() cluster.Key {
	return cluster.Key{Kind: l.field("kind"), ID: l.field("resource")}
}

// field returns a string attribute of the log record, or "" if there is none.
func (l nodeLine) field(name string) string {
	text, _ := l.record[name].(string)
	return text
}

// intField returns a numeric attribute of the log record, or 0 if there is none. Pids and the revisions of a dev
// cluster fit into the 53 bits of a JSON number.
func (l nodeLine) intField(field string) int {
	n, _ := l.record[field].(float64)
	return int(n)
}

// format returns the log record as text: level, message and sorted attributes.
func (l nodeLine) format() string {
	text := l.field("level") + " " + l.field("msg")
	for _, field := range slices.Sorted(maps.Keys(l.record)) {
		if !slices.Contains([]string{"time", "level", "msg", "node"}, field) {
			text += fmt.Sprintf("  %s=%v", field, l.record[field])
		}
	}
	return text
}

// devNode is one node of a dev cluster: a supervisor, which is a child of this process, and its worker. Only the
// goroutine of devCluster.run may use its fields.
type devNode struct {
	name, listen string
	supervisor   *supervise.Child
	worker       int  // pid; 0 while unknown
	exited       bool // the supervisor has exited
	exitedAt     time.Time
}

// launcher starts the nodes of a dev cluster, and delivers their output and their exits on channels.
type launcher struct {
	program        string
	flags          []string // passed to every node
	reaper         *supervise.Reaper
	lifeline       *os.File // read end, inherited by the nodes
	lifelineWriter *os.File // write end; the nodes exit when it closes
	lines          chan nodeLine
	exits          chan nodeExit
	stop           chan struct{} // closed when lines and exits are no longer read
	group          sync.WaitGroup
}

// nodeLine is a line of a node's output. record is set if the line is a JSON log record.
type nodeLine struct {
	node   *devNode
	text   string
	record map[string]any
}

// nodeExit reports the exit status of a node's supervisor.
type nodeExit struct {
	node   *devNode
	status syscall.WaitStatus
}

func newLauncher(program string, flags []string) (*launcher, error) {
	lifeline, hold, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("open lifeline: %w", err)
	}
	family, err := supervise.NewReaper()
	if err != nil {
		return nil, err
	}
	return &launcher{
		program: program, flags: flags, reaper: family, lifeline: lifeline, lifelineWriter: hold,
		lines: make(chan nodeLine, 256), exits: make(chan nodeExit), stop: make(chan struct{}),
	}, nil
}

// close kills all remaining processes and waits for all goroutines.
func (l *launcher) close() {
	close(l.stop)
	l.reaper.KillAll()
	l.group.Wait()
	_ = l.lifelineWriter.Close()
	_ = l.lifeline.Close()
}

// start starts the supervisor of n, and goroutines that forward its output and its exit.
func (l *launcher) start(n *devNode) error {
	outRead, outWrite, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("start %s: %w", n.name, err)
	}
	defer outWrite.Close()
	logRead, logWrite, err := os.Pipe()
	if err != nil {
		outRead.Close()
		return fmt.Errorf("start %s: %w", n.name, err)
	}
	defer logWrite.Close()
	cmd := exec.Command(l.program, append([]string{"run", "--node", n.name, "--listen", n.listen, "--lifeline", "3"}, l.flags...)...)
	cmd.Env = withoutSettings(os.Environ())
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = outWrite, logWrite, []*os.File{l.lifeline}
	l.group.Go(func() { l.forwardLines(n, outRead, false) })
	l.group.Go(func() { l.forwardLines(n, logRead, true) })
	supervisor, err := l.reaper.Start(cmd)
	if err != nil {
		return err
	}
	n.supervisor, n.worker, n.exited = supervisor, 0, false
	l.group.Go(func() {
		status := <-supervisor.Exited
		select {
		case l.exits <- nodeExit{n, status}:
		case <-l.stop:
		}
	})
	return nil
}

// forwardLines sends each line from pipe to l.lines, until all of the node's processes have closed the pipe. If logs is
// set, it parses the lines as JSON.
func (l *launcher) forwardLines(n *devNode, pipe *os.File, logs bool) {
	defer pipe.Close()
	reader := bufio.NewReader(pipe)
	for {
		text, err := reader.ReadString('\n')
		if text = strings.TrimRight(text, "\n"); text != "" {
			line := nodeLine{node: n, text: text}
			if logs && json.Unmarshal([]byte(text), &line.record) != nil {
				line.record = nil
			}
			select {
			case l.lines <- line:
			case <-l.stop:
				_, _ = io.Copy(io.Discard, reader) // an exiting node must not block on a full pipe
				return
			}
		}
		if err != nil {
			return
		}
	}
}

// withoutSettings returns env without the DRM_ and ETCDCTL_ variables, so that a dev cluster does not depend on the
// cluster that the shell is set up for.
func withoutSettings(env []string) []string {
	var rest []string
	for _, line := range env {
		if !strings.HasPrefix(line, "DRM_") && !strings.HasPrefix(line, "ETCDCTL_") {
			rest = append(rest, line)
		}
	}
	return rest
}
