// Package dev has what people try drm on: a whole cluster on one machine (drm dev), a websocket server (drm feed) and a
// webhook receiver (drm receive).
package dev

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/logs"
	"github.com/drm-cluster/drm/internal/term"
	"github.com/drm-cluster/drm/lease"
)

// The addresses that drm dev uses by default, which are those that commands and nodes use by default.
const (
	DefaultEtcdAddress = "127.0.0.1:2379"
	DefaultListen      = "127.0.0.1:7376"
)

// Options are the flags of drm dev.
type Options struct {
	Nodes              int
	DataDir            string
	EtcdListen, Listen string
	Demo               bool
	Restart, TTL       time.Duration
	LogLevel           string
}

// dev is a dev cluster. Its loop owns everything here.
type dev struct {
	Options
	etcdAddress string
	began       time.Time
	screen      *term.Screen
	etcd        *devEtcd
	control     *control.Etcd
	feed        *feed
	board       *board
	launcher    *launcher
	nodes       []*devNode
	welcomed    bool  // the banner is shown
	seen        int64 // the revision as of which nodes beside this cluster's are known

	leavingSince time.Time
}

// Run runs a cluster and prints what happens, until a signal has ended it.
func Run(o Options, out io.Writer, signals <-chan os.Signal) error {
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program: %w", err)
	}
	d := &dev{Options: o, began: time.Now(), screen: term.NewScreen(out)}
	if err := d.choosePorts(); err != nil {
		return err
	}
	if d.etcd, err = startEtcd(d.etcdAddress, d.DataDir); err != nil {
		return err
	}
	defer d.etcd.close()
	etcd := lease.Config{Endpoints: []string{d.etcdAddress}, Log: slog.New(slog.DiscardHandler)}
	if d.control, err = control.Dial(etcd, control.EtcdOptions{}); err != nil {
		return err
	}
	defer d.control.Close()
	if d.feed, err = startFeed(feedAddress); err != nil { // it is taken; any other will do
		d.feed, err = startFeed("127.0.0.1:0")
	}
	if err != nil {
		return err
	}
	defer d.feed.close()
	d.board = newBoard(d.screen, d.feed, d.names(), d.pids)
	if d.launcher, err = newLauncher(program, d.nodeFlags()); err != nil {
		return err
	}
	defer d.launcher.close()
	return d.loop(signals)
}

// choosePorts finds out, before anything is started, whether all addresses can be had.
func (d *dev) choosePorts() error {
	var held []net.Listener // all together, so that no port is chosen twice
	defer func() {
		for _, listener := range held {
			_ = listener.Close()
		}
	}()
	reserve := func(address, flag string) (string, error) {
		for _, other := range held {
			if other.Addr().String() == address {
				return "", fmt.Errorf("%s is wanted twice: each node takes the port after that of the one before, beginning with --listen; "+
					"give --etcd-listen one outside of that", address)
			}
		}
		listener, err := listenFirst(address, flag)
		if err != nil {
			return "", err
		}
		held = append(held, listener)
		return listener.Addr().String(), nil
	}
	address, err := reserve(d.EtcdListen, "etcd-listen")
	if err != nil {
		return err
	}
	d.etcdAddress = address
	for i := range d.Nodes {
		address, err := nthPort(d.Listen, i)
		if err != nil {
			return err
		}
		if address, err = reserve(address, "listen"); err != nil {
			return err
		}
		d.nodes = append(d.nodes, &devNode{name: fmt.Sprintf("node-%d", i+1), listen: address})
	}
	return nil
}

// nthPort is the address with n added to its port; port 0, which stands for any, stays.
func nthPort(address string, n int) (string, error) {
	host, text, err := net.SplitHostPort(address)
	if err != nil {
		return "", fmt.Errorf("--listen: %w; write host:port, such as %s", err, DefaultListen)
	}
	port, err := strconv.Atoi(text)
	if err != nil || port < 0 || port+n > 65535 {
		return "", fmt.Errorf("--listen: port %s can't be used; it must be a number, and with one for each node at most 65535", text)
	}
	if port != 0 {
		port += n
	}
	return net.JoinHostPort(host, strconv.Itoa(port)), nil
}

// listenFirst finds out whether an address can be listened on.
func listenFirst(address, flag string) (net.Listener, error) {
	listener, err := net.Listen("tcp", address)
	if err == nil {
		return listener, nil
	}
	var system syscall.Errno
	if errors.As(err, &system) {
		err = system // the rest of the error repeats the address
	}
	return nil, fmt.Errorf("%s: %w; end what runs there, or choose another address with --%s (port 0 takes any that is free)",
		address, err, flag)
}

func (d *dev) names() []string {
	var names []string
	for _, n := range d.nodes {
		names = append(names, n.name)
	}
	return names
}

// pids are those of a node, 0 for what is not known yet.
func (d *dev) pids(node string) (worker, supervisor int) {
	for _, n := range d.nodes {
		if n.name == node && n.supervisor != nil {
			return n.worker, n.supervisor.PID
		}
	}
	return 0, 0
}

// nodeFlags are the flags of "drm run" that all nodes have.
func (d *dev) nodeFlags() []string {
	level := d.LogLevel
	if logs.Level(level) > slog.LevelInfo {
		level = "info" // who holds what is known from the log
	}
	return []string{
		"--endpoints=http://" + d.etcdAddress, "--ttl=" + d.TTL.String(), "--drain-timeout=3s", "--dev", "--environment=dev",
		"--egress-allow-loopback", "--log-format=json", "--log-level=" + level,
	}
}

// loop starts the nodes and returns when it was asked to end and all have.
func (d *dev) loop(signals <-chan os.Signal) error {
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
	look := time.NewTicker(250 * time.Millisecond)
	defer look.Stop()
	for !d.over() {
		select {
		case line := <-d.launcher.lines:
			d.heard(line)
		case exit := <-d.launcher.exits:
			d.ended(exit)
		case e := <-d.feed.events:
			d.board.socket(e)
		case <-signals: // SIGHUP too: the terminal was closed
			d.leave()
		case err := <-d.etcd.Err():
			return fmt.Errorf("run etcd: %w", err)
		case now := <-look.C:
			if err := d.look(now); err != nil {
				return err
			}
		}
	}
	return nil
}

// over tells whether all nodes have left, or have had more than enough time to.
func (d *dev) over() bool {
	if d.leavingSince.IsZero() {
		return false
	}
	for _, n := range d.nodes {
		if !n.gone {
			return time.Since(d.leavingSince) > leavingTakes
		}
	}
	return true
}

// leavingTakes is how long nodes may take to leave; whoever is left then is killed.
const leavingTakes = 10 * time.Second

// leave asks all nodes to leave, and to stop at once when it is said again.
func (d *dev) leave() {
	if d.leavingSince.IsZero() {
		d.leavingSince = time.Now()
		d.board.hide()
		d.screen.Print("\nEnding: the nodes let go of everything. Again to stop at once.")
	}
	for _, n := range d.nodes {
		if !n.gone {
			n.supervisor.Signal(syscall.SIGTERM)
		}
	}
}

// ended notes that a node has ended. How its worker did has been said, unless the supervisor could not say it.
func (d *dev) ended(e nodeExit) {
	e.node.gone, e.node.since = true, time.Now()
	if !d.leavingSince.IsZero() {
		return
	}
	text := "its supervisor has ended"
	if e.status.Signaled() {
		text = fmt.Sprintf("its supervisor was ended by a signal (%v)", e.status.Signal())
	}
	if d.Restart > 0 {
		text += fmt.Sprintf("; both are started again in %v", d.Restart)
	}
	d.screen.Print("%s  %s: %s", clock(), e.node.name, text)
	d.board.died(e.node.name, d.Restart)
}

// look does what is due by time: it starts nodes again, says how things are, and shows the banner.
func (d *dev) look(now time.Time) error {
	for _, n := range d.nodes {
		if n.gone && d.Restart > 0 && d.leavingSince.IsZero() && now.Sub(n.since) >= d.Restart {
			if err := d.launcher.start(n); err != nil {
				return err
			}
		}
	}
	d.welcome(now.Sub(d.began) > 5*time.Second)
	d.lookBeside()
	d.board.look(now)
	return nil
}

// clockLayout is how the time is written before each line.
const clockLayout = "15:04:05.000"

// clock is the time as it stands before each line.
func clock() string { return time.Now().Format(clockLayout) }
