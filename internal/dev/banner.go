package dev

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/logs"
	"github.com/drm-cluster/drm/internal/server"
	"github.com/drm-cluster/drm/internal/supervise"
)

// heard takes a line from a node: what it printed is printed, and from its log what matters.
func (d *dev) heard(l nodeLine) {
	if l.record == nil {
		d.screen.Print("%s", l.text)
		return
	}
	switch message := l.field("msg"); message {
	case supervise.WorkerStarted:
		l.node.worker = l.number("worker")
		d.board.back(l.node.name)
		if d.welcomed {
			d.screen.Print("%s  %s runs again: supervisor %d, worker %d", clock(), l.node.name, l.node.supervisor.PID, l.node.worker)
		}
		d.welcome(false)
	case supervise.WorkerEnded:
		if d.leavingSince.IsZero() {
			d.screen.Print("%s  %s: %s", clock(), l.node.name, supervise.HowEnded(l.number("code")))
		}
		return
	case server.KillAsked:
		for _, n := range d.nodes {
			if n.name == l.field("of") && n.worker != 0 && !n.gone {
				d.screen.Print("%s  the page has %s's worker killed", clock(), n.name)
				_ = syscall.Kill(n.worker, syscall.SIGKILL) // it may have ended by itself
			}
		}
		return
	case string(cluster.Started):
		d.board.started(l)
	case string(cluster.Stopped):
		d.board.stopped(l)
	}
	if level := logs.Level(l.field("level")); level >= logs.Level(d.LogLevel) {
		d.screen.Print("%s  %s  %s", clock(), l.node.name, l.sentence())
	}
}

// welcome shows the banner, once all workers are known or it has taken too long.
func (d *dev) welcome(late bool) {
	if d.welcomed || !late && slices.ContainsFunc(d.nodes, func(n *devNode) bool { return n.worker == 0 }) {
		return
	}
	d.welcomed = true
	text := new(strings.Builder)
	fmt.Fprintf(text, "Who holds what, and what happens: http://%s\n\n", d.nodes[0].listen)
	fmt.Fprintf(text, "drm dev: a cluster of %d on this machine, to try things on. Not for production.\n\n", len(d.nodes))
	table := tabwriter.NewWriter(text, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "  etcd\thttp://%s\tpid %d\t%s\n", d.etcdAddress, os.Getpid(), d.etcd.where())
	for _, n := range d.nodes {
		fmt.Fprintf(table, "  %s\thttp://%s\tworker %d\tsupervisor %d\n", n.name, n.listen, n.worker, n.supervisor.PID)
	}
	fmt.Fprintf(table, "  feed\tws://%s\t\ta websocket server that sends the time each second\n", d.feed.address)
	_ = table.Flush()
	text.WriteString(d.hints())
	d.screen.Print("%s", text)
	d.board.show()
}

// hints are lines to copy.
func (d *dev) hints() string {
	n, endpoints := d.nodes[0], ""
	if d.etcdAddress != DefaultEtcdAddress {
		endpoints = " --endpoints=" + d.etcdAddress
	}
	again := "it is not started again (--restart 0)"
	if d.Restart > 0 {
		again = fmt.Sprintf("it is started again after %v (--restart)", d.Restart)
	}
	text := fmt.Sprintf(`
In another terminal, put a resource, ask who holds it, remove it:
  %[5]s put%[1]s websocket/mine '{"url":"ws://%[2]s/mine"}'
  %[5]s get%[1]s
  curl -s http://%[3]s/v1/resources/websocket/mine
  %[5]s remove%[1]s websocket/mine

Have a url called for each event; this is a receiver, and says what to put:
  %[5]s receive

End a node and see what happens; %[4]s:
`, endpoints, d.feed.address, n.listen, again, calledAs())
	worker, supervisor := strconv.Itoa(n.worker), strconv.Itoa(n.supervisor.PID)
	for _, try := range [][2]string{
		{"kill -9 " + worker, "its worker crashes: others take over in milliseconds"},
		{"kill -9 " + supervisor + " " + worker, fmt.Sprintf("like a lost machine: others wait for its lease to end (%v, --ttl) or for it to come back", d.TTL)},
		{"kill " + supervisor, "it leaves in order: everything is handed over"},
		{"kill -STOP " + worker, "its worker hangs: its supervisor ends it before others take over"},
	} {
		text += fmt.Sprintf("  %-22s # %s\n", try[0], try[1])
	}
	return text + "Ctrl-C ends everything.\n"
}

// calledAs is what to type for this program to be called again.
func calledAs() string {
	if strings.Contains(os.Args[0], "go-build") { // by go run
		return "go run ./cmd/drm"
	}
	return os.Args[0]
}

// demoResources is how many resources --demo puts: a dozen can be followed by eye.
const demoResources = 12

// putDemo puts websockets on the feed, whose messages are posted back to it.
func (d *dev) putDemo() error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	for i := range demoResources {
		key := cluster.Key{Kind: "websocket", ID: fmt.Sprintf("demo-%02d", i+1)}
		spec := fmt.Sprintf(`{"url":"ws://%[1]s/%[2]s","sink":{"type":"http","url":"http://%[1]s/sink"}}`, d.feed.address, key.ID)
		if err := d.control.Put(ctx, key, []byte(spec)); err != nil {
			return err
		}
		d.board.follow(key)
	}
	return nil
}

// resource is the one that the log line is about.
func (l nodeLine) resource() cluster.Key {
	return cluster.Key{Kind: l.field("kind"), ID: l.field("resource")}
}

// field is a field of the log line, "" when it isn't there or no text.
func (l nodeLine) field(name string) string {
	text, _ := l.record[name].(string)
	return text
}

// number is a field of the log line, 0 when it isn't there or no number. Pids and the revisions of a dev
// cluster fit into the 53 bits of a JSON number.
func (l nodeLine) number(field string) int {
	n, _ := l.record[field].(float64)
	return int(n)
}

// sentence is the log line for people.
func (l nodeLine) sentence() string {
	text := l.field("level") + " " + l.field("msg")
	for _, field := range slices.Sorted(maps.Keys(l.record)) {
		if !slices.Contains([]string{"time", "level", "msg", "node"}, field) {
			text += fmt.Sprintf("  %s=%v", field, l.record[field])
		}
	}
	return text
}
