//go:build linux

package campaign

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gorilla/websocket"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
)

// A half-broken machine keeps its leases, but can't deliver. Most defects must exist when a process starts, so these
// machines form a second cluster on the campaign's etcd. Each gets a poll, a websocket and, if its defect concerns
// requests, a webhook. Then a healthy node joins, with balancing off, and only trials can rescue them. The websocket
// overflows a small buffer, because one that loses nothing stays where it is; the conservation test judges that.

const (
	// boundRescue is how long the resources of a half-broken machine may take to deliver from the healthy node.
	boundRescue = 40*time.Second + slack
	// rescueEvents is the number of events for each webhook, each of which must arrive once.
	rescueEvents = 5
)

// defect is what is wrong with a machine.
type defect struct {
	name   string // of the node, its label and its resources
	sink   string // the type of sink that fails
	script string // runs before the node, in a mount namespace of its own
	want   string // is in the error of each resource
}

var defects = []defect{
	{"dns", "http", `echo nameserver 127.0.0.1 >resolv; mount --bind resolv /etc/resolv.conf; mount --bind /dev/null /etc/hosts`, "lookup localhost"},
	{"ca", "http", `export SSL_CERT_FILE=/dev/null`, "unknown authority"},
	{"descriptors", "http", `:`, "too many open files"}, // startDefective lowers the limit
	{"disk", "file", `mount -t tmpfs -o size=4k none sink; echo >sink/filler`, "no space left"},
	{"output", "stdout", `mkfifo pipe; exec 1<>pipe; ! dd if=/dev/zero of=pipe oflag=nonblock 2>/dev/null`, "the write is blocked"},
}

// rescue is the second cluster, and the server at both ends of its resources.
type rescue struct {
	*fleet.Fleet
	sourceURL, receiverURL string

	mu       sync.Mutex
	received []string // the body of each request
}

// breakMachines plays all defects at once, and returns an error unless every resource is rescued.
func breakMachines(c *campaign, _ injection, rng *rand.Rand) (func() error, error) {
	ctx, cancel := context.WithTimeout(c.ctx, retryTimeout+2*c.scaleLimit(boundRescue))
	defer cancel()
	r, name := &rescue{}, fmt.Sprint("half-broken-", rng.Uint32())
	dir := filepath.Join(c.dir, name)
	c.must(os.MkdirAll(filepath.Join(dir, "sink"), 0o755))
	ca := certtest.New(c.t, dir)
	ca.ServerLeaf("receiver", "localhost")
	source, receiver := httptest.NewServer(r), httptest.NewUnstartedServer(r)
	defer source.Close()
	receiver.TLS, receiver.Config.ErrorLog = ca.Server("receiver"), log.New(io.Discard, "", 0)
	receiver.TLS.ClientAuth = tls.NoClientCert
	receiver.StartTLS()
	defer receiver.Close()
	r.sourceURL, r.receiverURL = source.URL, strings.Replace(receiver.URL, "127.0.0.1", "localhost", 1)
	var err error
	r.Fleet, err = fleet.New(fleet.Config{
		Program: c.program, Dir: dir, Client: c.clients[0], Prefix: "/" + name + "/", Endpoints: c.etcd.Endpoints(),
		Flags:   []string{"--ttl=2m", "--balance=off", "--sink-dir=" + filepath.Join(dir, "sink")},
		Prepare: func(node string, cmd *exec.Cmd) { prepareDefect(node, cmd, dir, ca.Cert("ca")) },
	})
	c.must(err)
	defer r.Close()
	var labels []string
	for _, d := range defects {
		c.must(r.startDefective(ctx, d))
		labels = append(labels, "--label="+d.name+"=true")
	}
	if !c.awaitCondition(c.scaleLimit(boundRescue), func() bool { err = r.checkErrors(ctx); return err == nil }) {
		return nil, err
	}
	healthy, err := r.Start(ctx, "healthy", labels...)
	c.must(err)
	joined := time.Now()
	c.awaitCondition(c.scaleLimit(boundRescue), func() bool { err = r.checkDeliveries(healthy); return err == nil })
	c.logf("the rescue from the half-broken machines has ended after %v", time.Since(joined).Round(time.Second))
	for _, n := range r.Nodes() {
		if strings.Contains(n.Log(), "DATA RACE") {
			c.addViolation(checkLogs, fmt.Errorf("node %s in %s has a data race", n.ID, dir))
		}
	}
	return nil, err
}

// prepareDefect makes a node trust the CA in caFile, and runs the script of its defect first, if it has one.
func prepareDefect(node string, cmd *exec.Cmd, dir, caFile string) {
	cmd.Dir, cmd.Env = dir, append(cmd.Env, "SSL_CERT_FILE="+caFile, "GODEBUG=netdns=go")
	if i := slices.IndexFunc(defects, func(d defect) bool { return d.name == node }); i >= 0 {
		cmd.Args = append([]string{"unshare", "--mount", "sh", "-ec", defects[i].script + `; exec "$0" "$@"`, cmd.Path}, cmd.Args[1:]...)
		cmd.Path, cmd.Err = exec.LookPath("unshare")
	}
}

// listResources returns the names of the resources that d makes fail.
func (d defect) listResources() []string {
	names := []string{"http_poll/" + d.name, "websocket/" + d.name}
	if d.sink == "http" {
		names = append(names, "webhook/"+d.name)
	}
	return names
}

// startDefective starts the node of d, and creates its resources and events. An event has a second attempt only after
// an hour, unless the next holder tries by itself.
func (r *rescue) startDefective(ctx context.Context, d defect) error {
	n, err := r.Start(ctx, d.name, "--label="+d.name+"=true")
	if err == nil && d.name == "descriptors" {
		err = unix.Prlimit(n.Worker.PID, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 3, Max: 3}, nil)
	}
	if err != nil {
		return err
	}
	place := map[string]string{"http": fmt.Sprintf(`, "url": %q`, r.receiverURL), "file": `, "path": "messages"`}[d.sink]
	sink := fmt.Sprintf(`"emit_gaps": false, "sink": {"type": %q, "retry": {"max": "2s"}%s}`, d.sink, place)
	specs := []string{
		fmt.Sprintf(`"url": %q, "interval": "1s", "backoff": {"max": "2s"}, %s`, r.sourceURL, sink),
		fmt.Sprintf(`"url": "ws%s", "reconnect": {"max": "2s"}, "buffer": {"max_messages": 5, "on_full": "drop_oldest"}, %s`,
			strings.TrimPrefix(r.sourceURL, "http"), sink),
		fmt.Sprintf(`"url": "%s/%s", "topics": [%[2]q], "start": "oldest", "retry": {"schedule": ["1h"]}, "breaker": {"open_for": "2s"}`, r.receiverURL, d.name),
	}
	keys := map[string]string{}
	for i, name := range d.listResources() {
		keys["resources/"+name] = fmt.Sprintf(`{"requires": {%q: "true"}, %s}`, d.name, specs[i])
	}
	for i := range rescueEvents {
		keys[fmt.Sprintf("topics/%s/e%d", d.name, i)] = fmt.Sprintf(`{"text": "event %d of %s"}`, i, d.name)
	}
	return r.PutAll(ctx, keys)
}

// ServeHTTP records a delivery, or sends the time to a poll or a websocket.
func (r *rescue) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	if !websocket.IsWebSocketUpgrade(request) {
		body, _ := io.ReadAll(request.Body) // a partial body counts for nothing
		r.mu.Lock()
		defer r.mu.Unlock()
		r.received = append(r.received, string(body))
		fmt.Fprint(w, time.Now().UnixMilli())
	} else if conn, err := new(websocket.Upgrader).Upgrade(w, request, nil); err == nil {
		defer conn.Close()
		for err == nil {
			err = errors.Join(conn.WriteJSON(time.Now()), times.Sleep(request.Context(), time.Second))
		}
	}
}

// checkErrors returns an error unless the status of each resource names the defect of its machine.
func (r *rescue) checkErrors(ctx context.Context) error {
	for _, d := range defects {
		for _, name := range d.listResources() {
			status, err := r.Client.Get(ctx, r.Prefix+"status/"+name, clientv3.WithSerializable())
			if err != nil {
				return err
			}
			if len(status.Kvs) == 0 || !strings.Contains(string(status.Kvs[0].Value), d.want) {
				return fmt.Errorf("the status of %s is %v, want %q in it", name, status.Kvs, d.want)
			}
		}
	}
	return nil
}

// checkDeliveries returns an error unless each feed has delivered a message, and each webhook each event once.
func (r *rescue) checkDeliveries(healthy *fleet.Node) error {
	file, _ := os.ReadFile(filepath.Join(r.Dir, "sink", "messages")) // it appears with the first message
	r.mu.Lock()
	defer r.mu.Unlock()
	bySink := map[string]string{"http": strings.Join(r.received, "\n"), "file": string(file), "stdout": healthy.Log()}
	var p problems
	for _, d := range defects {
		for _, name := range d.listResources()[:2] {
			if !strings.Contains(bySink[d.sink], `"source":"drm/`+name+`"`) {
				p.addf("%s has delivered nothing", name)
			}
		}
		for i := range rescueEvents {
			if n := strings.Count(bySink[d.sink], fmt.Sprintf("event %d of %s", i, d.name)); d.sink == "http" && n != 1 {
				p.addf("event %d of webhook/%s has arrived %d times, want once", i, d.name, n)
			}
		}
	}
	return p.err()
}
