//go:build e2e

package manual

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/builddir"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// program is a built example with an etcd of its own.
type program struct {
	t            *testing.T
	binary, etcd string
	env          []string  // of the next process, besides etcd's address
	stdout       *os.File  // of all its processes
	client       *drm.Node // holds nothing
}

func buildProgram(t *testing.T, name string) *program {
	t.Parallel()
	p := &program{t: t, binary: filepath.Join(t.TempDir(), name)}
	builddir.DependOnSources("../..")
	out, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", p.binary, "../../examples/"+name).CombinedOutput()
	if err != nil {
		t.Fatalf("build %s: %v\n%s", name, err, out)
	}
	return p.withNewEtcd()
}

// withNewEtcd returns the same program in a cluster of its own.
func (p *program) withNewEtcd() *program {
	etcd := etcdtest.Start(p.t).Endpoints()
	client, err := drm.Open(p.t.Context(), drm.Options{ID: "test", Endpoints: etcd})
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { _ = client.Close() })
	return &program{t: p.t, binary: p.binary, etcd: etcd[0], stdout: createAppendFile(p.t), client: client}
}

func createAppendFile(t *testing.T) *os.File {
	file, err := os.OpenFile(filepath.Join(t.TempDir(), "file"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = file.Close() })
	return file
}

// start starts a process, waits until it has joined the cluster, and returns a function that kills it with SIGKILL.
func (p *program) start(args ...string) (kill func()) {
	etcd := etcdtest.Client(p.t, []string{p.etcd})
	before, err := etcd.Get(p.t.Context(), "/")
	if err != nil {
		p.t.Fatal(err)
	}
	cmd := exec.Command(p.binary, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append([]string{"ETCDCTL_ENDPOINTS=" + p.etcd}, p.env...), p.stdout, p.t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		p.t.Fatal(err)
	}
	kill = sync.OnceFunc(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	p.t.Cleanup(kill)
	wait.Until(p.t, "the process to join", func() bool {
		nodes, err := etcd.Get(p.t.Context(), "/drm/"+cluster.NodePath(""), clientv3.WithPrefix(), clientv3.WithMinCreateRev(before.Header.Revision+1))
		return err == nil && len(nodes.Kvs) > 0
	})
	return kill
}

// readEventIDs returns the IDs of the events that were printed for a tenant.
func (p *program) readEventIDs(tenant string) (ids []int) {
	text, err := os.ReadFile(p.stdout.Name())
	if err != nil {
		p.t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		var id int
		if _, err := fmt.Sscanf(line, tenant+" %d hello", &id); err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

func startServer(t *testing.T, h http.HandlerFunc) (url string) {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return server.URL
}

// startEventServer serves endless streams of numbered events. The first request for /limited gets 429.
func startEventServer(t *testing.T) (url string) {
	var limitedAt atomic.Pointer[time.Time]
	return startServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/limited" {
			if limitedAt.CompareAndSwap(nil, new(time.Now())) {
				w.Header().Set("Retry-After", "2")
				w.WriteHeader(http.StatusTooManyRequests)
				return
			}
			if waited := time.Since(*limitedAt.Load()); waited < 2*time.Second {
				t.Errorf("retried %v after Retry-After: 2", waited)
			}
		}
		id, _ := strconv.Atoi(r.Header.Get("Last-Event-ID"))
		for tick := time.Tick(50 * time.Millisecond); r.Context().Err() == nil; <-tick {
			id++
			fmt.Fprintf(w, `{"id": "%d", "data": "hello"}`, id)
			w.(http.Flusher).Flush()
		}
	})
}

func TestTenants(t *testing.T) {
	p, events := buildProgram(t, "tenants"), startEventServer(t)
	var list atomic.Value // the status code, a space and the body
	var reads atomic.Int32
	list.Store(fmt.Sprintf(`200 {"acme": {"url": "%s/acme"}, "limited": {"url": "%[1]s/limited"}}`, events))
	args := []string{"-interval", "50ms", "-list", startServer(t, func(w http.ResponseWriter, _ *http.Request) {
		reads.Add(1)
		status, body, _ := strings.Cut(list.Load().(string), " ")
		code, _ := strconv.Atoi(status)
		http.Error(w, body, code)
	})}
	awaitEvents := func(tenants ...string) {
		for _, tenant := range tenants {
			want := len(p.readEventIDs(tenant)) + 5
			wait.Until(t, "events of "+tenant, func() bool { return len(p.readEventIDs(tenant)) >= want })
		}
	}
	kill := p.start(args...)
	awaitEvents("acme", "limited")
	p.start(args...)
	for _, broken := range []string{`500 {}`, `200 {"acme": `, `200 null`, `200 {"acme": {"url": ""}}`} {
		list.Store(broken)
		want := reads.Load() + 2
		wait.Until(t, "a sync", func() bool { return reads.Load() >= want })
		if all, err := p.client.List(t.Context(), "tenant"); len(all) != 2 {
			t.Fatalf("after the response %s, the tenants are %v, %v", broken, all, err)
		}
	}
	kill()
	awaitEvents("acme", "limited")
	for _, tenant := range []string{"acme", "limited"} {
		ids := slices.Compact(p.readEventIDs(tenant)) // the last event before the kill may be repeated
		if !slices.IsSorted(ids) || ids[len(ids)-1] != len(ids) {
			t.Errorf("%s didn't resume at its cursor: %v", tenant, ids)
		}
	}
	list.Store(fmt.Sprintf(`200 {"new": {"url": "%s/new"}}`, events))
	awaitEvents("new")
	wait.Until(t, "the removal of the old tenants", func() bool {
		all, _ := p.client.List(t.Context(), "tenant")
		return len(all) == 1
	})
}

func TestOutbox(t *testing.T) {
	p, outbox := buildProgram(t, "outbox"), createAppendFile(t)
	type request struct {
		body, key string
		epoch     int
		status    chan int
	}
	requests := make(chan request, 100)
	args := []string{"-outbox", outbox.Name(), "-to", startServer(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		epoch, _ := strconv.Atoi(r.Header.Get("Fencing-Token"))
		status := make(chan int, 1)
		requests <- request{string(body), r.Header.Get("Idempotency-Key"), epoch, status}
		select {
		case code := <-status:
			w.WriteHeader(code)
		case <-r.Context().Done():
		}
	})}
	var last request
	expectMessage := func(want string) chan<- int {
		t.Helper()
		got := receive(t, requests, "message "+want+" was not relayed")
		repeated := got.body == last.body
		if got.body != want+"\n" || (got.key == last.key) != repeated || got.epoch < last.epoch || repeated && got.epoch == last.epoch {
			t.Fatalf("got %+v after %+v; want message %s", got, last, want)
		}
		last = got
		return got.status
	}
	fmt.Fprint(outbox, "1\n2\n3\n4\n5") // the last line is incomplete
	kill := p.start(args...)
	expectMessage("1") <- http.StatusOK
	p.start(args...)
	expectMessage("2") <- http.StatusOK
	expectMessage("3")
	kill() // before the receiver has accepted the message
	expectMessage("3") <- http.StatusOK
	expectMessage("4") <- http.StatusInternalServerError
	expectMessage("4") <- http.StatusOK
	fmt.Fprint(outbox, "0\n")
	expectMessage("50") <- http.StatusOK
}

// sendCommand returns the status code and body of the reply to a command, or 0 and the error.
func sendCommand(address, device string, header http.Header) (int, string) {
	req, _ := http.NewRequest(http.MethodPost, "http://"+address+"/devices/"+device+"/on", nil)
	req.Header = header
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(body)
}

func TestDevices(t *testing.T) {
	p := buildProgram(t, "devices")
	a, b := ports.Take(t, "127.0.0.1"), ports.Take(t, "127.0.0.1")
	if err := p.client.Sync(t.Context(), "device", map[string]any{"lamp": nil, "off": map[string]bool{"paused": true}}); err != nil {
		t.Fatal(err)
	}
	awaitReply := func(via, holder string) {
		wait.Until(t, "a reply of "+holder+" via "+via, func() bool {
			code, body := sendCommand(via, "lamp", nil)
			if code != 0 && code != http.StatusOK && code != http.StatusServiceUnavailable {
				t.Fatalf("got %d %s", code, body)
			}
			return body == holder+`: sent "on" to lamp`+"\n"
		})
	}
	kill := p.start("-listen", a)
	awaitReply(a, a)
	p.start("-listen", b)
	awaitReply(b, a)
	for device, want := range map[string]int{"unknown": http.StatusNotFound, "not%20an%2Fid": http.StatusNotFound, "off": http.StatusServiceUnavailable} {
		if code, body := sendCommand(b, device, nil); code != want {
			t.Errorf("device %s: got %d %s; want %d", device, code, body, want)
		}
	}
	if code, body := sendCommand(b, "lamp", http.Header{"Devices-Forwarded": {"true"}}); code != http.StatusServiceUnavailable {
		t.Errorf("a request was forwarded twice: %d %s", code, body)
	}
	kill()
	awaitReply(b, b)
}
