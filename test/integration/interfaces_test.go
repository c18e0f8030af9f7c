//go:build linux && e2e

package integration

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/kinds"
)

// These tests start many short processes. They don't run in parallel, because that load would fence other tests' nodes.

// interfaces is a cluster of two nodes of the library, a and b, with the built-in kinds and the kind job.
type interfaces struct {
	*world
	nodes []*drm.Node
	urls  []string
}

const maxBacklog = 5

func newInterfaces(t *testing.T) *interfaces {
	t.Helper()
	c := &interfaces{world: newWorld(t, etcdtest.Start(t).Endpoints())}
	for _, id := range []string{"a", "b"} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		c.must(err)
		n, err := drm.Open(c.ctx, drm.Options{
			ID: id, Endpoints: c.Client.Endpoints(), Address: listener.Addr().String(), TTL: time.Minute, NoBalance: true,
			Log: slog.New(slog.DiscardHandler),
		})
		c.must(err)
		kinds.Add(n, kinds.Options{AllowLoopback: true, MaxBacklog: maxBacklog, Stdout: io.Discard})
		n.HandleFunc("job", holdJob)
		var running sync.WaitGroup
		running.Go(func() { _ = n.Run(context.Background()) }) // returns on Close
		running.Go(func() { _ = n.Serve(t.Context(), listener) })
		t.Cleanup(func() { _ = n.Close(); running.Wait() })
		c.nodes, c.urls = append(c.nodes, n), append(c.urls, "http://"+listener.Addr().String())
	}
	c.eventually("both nodes are there", func() (bool, string) {
		var info struct{ Nodes []struct{ State string } }
		c.call(0, "GET", "/v1/cluster", "", &info)
		return len(info.Nodes) == 2, fmt.Sprint(info)
	})
	return c
}

// holdJob is a handler whose behaviour is selected by the spec's field "do".
func holdJob(ctx context.Context, r *drm.Resource) error {
	var spec struct{ Do, Word string }
	if err := json.Unmarshal(r.Spec, &spec); err != nil {
		return err
	}
	switch spec.Do {
	case "finish":
		return nil
	case "fail":
		return errors.New("it fails")
	case "give up":
		return drm.Permanent(errors.New("it can't be done"))
	case "report":
		r.Report("syncing", nil)
	case "complain":
		r.Report("slow", errors.New("the server is slow"))
	case "count":
		var runs int
		if err := errors.Join(r.Load(ctx, "runs", &runs), r.Save(ctx, "runs", runs+1)); err != nil {
			return err
		}
		r.Report(fmt.Sprint(cmp.Or(spec.Word, "run"), "-", runs+1), nil)
		defer func() { _ = r.Save(ctx, "runs", runs+1) }() // like a handler that saves when it stops
	}
	<-ctx.Done()
	return nil
}

// call sends a request to a node's HTTP API, and decodes the response unless into is nil.
func (c *interfaces) call(node int, method, path, body string, into any) (status int) {
	c.t.Helper()
	request, err := http.NewRequestWithContext(c.ctx, method, c.urls[node]+path, strings.NewReader(body))
	c.must(err)
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	c.must(err)
	defer response.Body.Close()
	if into != nil {
		c.must(json.NewDecoder(response.Body).Decode(into))
	}
	return response.StatusCode
}

// runJSON runs drm, decodes its standard output and returns its standard error.
func (c *interfaces) runJSON(into any, args ...string) (stderr string) {
	c.t.Helper()
	cmd := exec.CommandContext(c.ctx, locateDrm(), append(args, "-o", "json", "--endpoints", strings.Join(c.Client.Endpoints(), ","))...)
	var output strings.Builder
	cmd.Stderr = &output
	out, err := cmd.Output()
	if err := cmp.Or(err, json.Unmarshal(out, into)); err != nil {
		c.t.Fatalf("drm %s: %v: %s", args, err, &output)
	}
	return output.String()
}

// report holds the fields of a resource that all interfaces return.
type report struct{ Resource, Kind, ID, Phase, State, Holder string }

func (r report) name() string { return cmp.Or(r.Resource, r.Kind+"/"+r.ID) }

// reports returns each interface's report of a resource, keyed by the interface's name.
func (c *interfaces) reports(name string) map[string]report {
	c.t.Helper()
	all := map[string]report{}
	pick := func(from string, list []report) {
		all[from] = report{}
		if i := slices.IndexFunc(list, func(r report) bool { return r.name() == name }); i >= 0 {
			all[from] = list[i]
		}
	}
	var list []report
	c.runJSON(&list, "get")
	pick("drm get", list)
	var one report
	c.runJSON(&one, "explain", name)
	all["drm explain"] = one
	for i, n := range c.nodes {
		for _, path := range []string{"/v1/resources/" + name, "/v1/resources/" + name + "/explain"} {
			var one report
			c.call(i, "GET", path, "", &one)
			all[n.ID()+path] = one
		}
		for _, path := range []string{"/v1/resources", "/v1/board"} {
			var page struct{ Items, Resources []report }
			c.call(i, "GET", path, "", &page)
			pick(n.ID()+path, append(page.Items, page.Resources...))
		}
		pick(n.ID()+".List", c.list(n))
	}
	return all
}

func (c *interfaces) list(n *drm.Node) (list []report) {
	c.t.Helper()
	statuses, err := n.List(c.ctx, "")
	c.must(err)
	for _, s := range statuses {
		list = append(list, report{Kind: s.Kind, ID: s.ID, Phase: s.Phase, State: s.State, Holder: s.Holder})
	}
	return list
}

// await waits until a resource has a phase, or a state that begins with word, and returns its state.
func (c *interfaces) await(name, word string) (state string) {
	c.t.Helper()
	c.eventually(name+" is "+word, func() (bool, string) {
		list := c.list(c.nodes[0])
		i := slices.IndexFunc(list, func(r report) bool { return r.name() == name && (r.Phase == word || strings.HasPrefix(r.State, word)) })
		if i >= 0 {
			state = list[i].State
		}
		return i >= 0, fmt.Sprint(list)
	})
	return state
}

// situations are the rows of the table. state is set where all interfaces must have the same one.
var situations = []struct {
	name, spec, phase, state string
	held                     bool
}{
	{"job/well", `{}`, "running", "", true},
	{"job/reporting", `{"do":"report"}`, "running", "syncing", true},
	{"job/complaining", `{"do":"complain"}`, "troubled", "slow", true},
	{"job/failing", `{"do":"fail"}`, "troubled", "", true},
	{"job/given-up", `{"do":"give up"}`, "troubled", "quarantined", true},
	{"job/done", `{"do":"finish"}`, "done", "done", true},
	{"job/paused", `{"paused":true}`, "paused", "", false},
	{"job/unplaced", `{"requires":{"gpu":"yes"}}`, "pending", "pending", false},
	{"job/unreadable", `{`, "troubled", "pending", false},
	{"nobodys/kind", `{}`, "pending", "pending", false},
	{"webhook/idle", `{"url":"http://127.0.0.1:1/","topics":["none"]}`, "running", "", true},
	{"websocket/invalid", `{"url":"none"}`, "troubled", "invalid", true},
	{"webhook/updated", `{"url":"none"}`, "troubled", "invalid", true},
	{"job/garbled", `{`, "troubled", "invalid", true},
	{"websocket/both", `{"url":"none"}`, "troubled", "invalid", true},
	{"webhook/crashed", `{"url":"http://127.0.0.1:1/","topics":["none"],"requires":{"node":"doomed"}}`, "pending", "pending", false},
}

// Every interface, on every node, reports the same phase and holder, and selects the same resources by the same words.
func TestInterfacesAgree(t *testing.T) {
	c := newInterfaces(t)
	doomed := c.start("doomed", "--ttl=60s", "--balance=off") // its claims outlive it
	c.expectDrm(0, "cordoned", "cordon", "a")
	c.expectDrm(0, "cordoned", "cordon", "b")
	crashed := situations[len(situations)-1]
	c.must(c.Put(c.ctx, "resources/"+crashed.name, crashed.spec))
	c.await(crashed.name, "running")
	doomed.Worker.Kill()
	c.expectDrm(0, "uncordoned", "uncordon", "a")
	c.expectDrm(0, "uncordoned", "uncordon", "b")
	// These run a valid spec before they get that of their situation. The websocket fails with a 404.
	for name, before := range map[string]struct{ spec, phase string }{
		"webhook/updated": {fmt.Sprintf(`{"url":%q,"topics":["none"]}`, c.urls[0]), "running"},
		"job/garbled":     {`{}`, "running"},
		"websocket/both":  {fmt.Sprintf(`{"url":"ws%s/none"}`, strings.TrimPrefix(c.urls[0], "http")), "troubled"},
	} {
		c.must(c.Put(c.ctx, "resources/"+name, before.spec))
		c.await(name, before.phase)
	}
	for _, s := range situations {
		c.must(c.Put(c.ctx, "resources/"+s.name, s.spec))
	}
	for _, s := range situations {
		c.await(s.name, cmp.Or(s.state, s.phase))
		c.eventually("all interfaces agree on "+s.name, func() (bool, string) {
			all := c.reports(s.name)
			for from, r := range all {
				if r.Phase != s.phase || s.state != "" && r.State != s.state || (r.Holder != "") != s.held || r.Holder != all["drm get"].Holder {
					return false, fmt.Sprintf("%s says %+v; want the phase %s, the state %q, and drm get's holder %q", from, r, s.phase, s.state, all["drm get"].Holder)
				}
			}
			return true, ""
		})
	}
	const troubled = "job/complaining job/failing job/garbled job/given-up job/unplaced job/unreadable nobodys/kind " +
		"webhook/crashed webhook/updated websocket/both websocket/invalid"
	for word, want := range map[string]string{
		"running":         "job/reporting job/well webhook/idle",
		"HELD":            "job/reporting job/well webhook/idle",
		"Paused":          "job/paused",
		"done":            "job/done",
		"pending":         "job/unplaced nobodys/kind webhook/crashed",
		"troubled":        troubled,
		"trouble":         troubled,
		"invalid":         "job/garbled job/unreadable webhook/updated websocket/both websocket/invalid",
		"invalid,-nobody": "job/garbled webhook/updated websocket/both websocket/invalid",
		"backing_off":     "websocket/both",
		"syncing":         "job/reporting",
		"quarantined":     "job/given-up",
		"disabled":        "",
		"runnnig":         "warning",
	} {
		c.eventually("all filters agree on "+word, func() (bool, string) {
			for from, got := range c.filterResults(word) {
				if got != want {
					return false, fmt.Sprintf("%s selects %q, want %q", from, got, want)
				}
			}
			return true, ""
		})
	}
}

// filterResults returns, for each interface, the resources that match the state filter word, followed by "warning" if
// it warns.
func (c *interfaces) filterResults(word string) map[string]string {
	c.t.Helper()
	all := map[string]string{}
	add := func(from string, list []report, warns bool) {
		var names []string
		for _, r := range list {
			if r.name() != "trim/topics" { // drm get omits it while it is healthy
				names = append(names, r.name())
			}
		}
		if warns {
			names = append(names, "warning")
		}
		all[from] = strings.Join(names, " ")
	}
	var list []report
	stderr := c.runJSON(&list, "get", "--state", word)
	add("drm get", list, strings.Contains(stderr, "unknown state"))
	for i, n := range c.nodes {
		for _, path := range []string{"/v1/resources?state=", "/v1/board?q=state:"} {
			var page struct {
				Items, Resources []report
				Warnings         []string
			}
			c.call(i, "GET", path+word, "", &page)
			add(n.ID()+path, append(page.Items, page.Resources...), len(page.Warnings) > 0)
		}
	}
	return all
}

// A resource that is recreated after its removal starts without saved values, regardless of the interface that removed
// it and of its phase.
func TestInterfacesRemoveAlike(t *testing.T) {
	long.SkipUnlessLong(t)
	c := newInterfaces(t)
	apply := func(name, spec string, flags ...string) {
		file := filepath.Join(t.TempDir(), "spec.json")
		kind, id, _ := strings.Cut(name, "/")
		c.must(os.WriteFile(file, fmt.Appendf(nil, `{"kind":%q,"id":%q,"spec":%s}`, kind, id, spec), 0o600))
		c.expectDrm(0, "", append([]string{"apply", "-f", file, "--wait=0"}, flags...)...)
	}
	put := func(name, spec string) {
		if strings.Contains(name, "prune") {
			apply(name, spec, "--owner", name)
		} else {
			c.must(c.Put(c.ctx, "resources/"+name, spec))
		}
	}
	removers := map[string]func(name string){
		"command": func(name string) { c.expectDrm(0, "is removed", "remove", name) },
		"library": func(name string) { c.must(c.nodes[1].Remove(c.ctx, "job", strings.TrimPrefix(name, "job/"))) },
		"etcdctl": func(name string) { c.must(c.Delete(c.ctx, "resources/"+name)) },
		"prune": func(name string) {
			apply(name+"-other", `{"paused":true}`, "--prune", "--max-removal=1", "--owner", name)
		},
		"nothing": func(string) {},
	}
	specs := map[string]string{
		"running": `{"do":"count"}`, "paused": `{"do":"count","paused":true}`, "pending": `{"do":"count","requires":{"gpu":"yes"}}`,
	}
	each := func(f func(name, remover, phase string)) {
		for remover := range removers {
			for phase := range specs {
				f("job/"+remover+"-"+phase, remover, phase)
			}
		}
	}
	each(func(name, _, _ string) { put(name, specs["running"]) })
	each(func(name, _, _ string) { c.await(name, "run-1") })
	each(func(name, _, phase string) {
		put(name, specs["paused"]) // a held resource would stay on its node despite new requirements
		c.await(name, "paused")
		put(name, specs[phase])
	})
	each(func(name, _, phase string) {
		c.await(name, map[string]string{"running": "run-2", "paused": "paused", "pending": "pending"}[phase])
	})
	each(func(name, remover, _ string) {
		removers[remover](name)
		c.must(c.Put(c.ctx, "resources/"+name, `{"do":"count","word":"again"}`))
	})
	each(func(name, remover, phase string) {
		want := "again-1"
		if remover == "nothing" {
			want = map[bool]string{true: "again-3", false: "again-2"}[phase == "running"]
		}
		if got := c.await(name, "again-"); got != want {
			t.Errorf("%s is put again and reports %s, want %s", name, got, want)
		}
	})

	// The values are deleted too, not only hidden.
	c.expectDrm(0, "is paused", "pause", "job/command-paused")
	c.await("job/command-paused", "paused")
	removers["command"]("job/command-paused")
	left, err := c.Client.Get(c.ctx, "/drm/state/job/command-paused/saved/", clientv3.WithPrefix())
	if err != nil || left.Count > 0 {
		t.Errorf("saved values remain: %v, %v", left, err)
	}
}

// retriers returns a function for each interface that can retry a resource. The functions fail the test on an error.
func (c *interfaces) retriers() map[string]func(name string) (retried bool) {
	return map[string]func(name string) (retried bool){
		"command": func(name string) bool {
			output, code := c.runDrm("retry", name)
			if code != 0 {
				c.t.Errorf("drm retry %s: %s", name, output)
			}
			return strings.Contains(output, "is being retried") || strings.Contains(output, "retried now: 1")
		},
		"HTTP": func(name string) bool {
			var answer struct{ Retried bool }
			if status := c.call(1, "POST", "/v1/resources/"+name+"/retry", "", &answer); status != http.StatusOK {
				c.t.Errorf("retry of %s: status %d", name, status)
			}
			return answer.Retried
		},
	}
}

// The command and the HTTP API behave alike when they retry a quarantined resource, or a webhook with a waiting event.
func TestInterfacesRetryAlike(t *testing.T) {
	long.SkipUnlessLong(t)
	c := newInterfaces(t)
	var refuse atomic.Bool
	var taken, others atomic.Int64
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); !strings.Contains(string(body), "late") {
			others.Add(1)
			return
		}
		if refuse.Load() {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		taken.Add(1)
	}))
	t.Cleanup(receiver.Close)
	c.must(c.Put(c.ctx, "resources/job/given-up", `{"do":"give up"}`))
	c.must(c.Put(c.ctx, "resources/webhook/shop", fmt.Sprintf(`{"url":%q,"topics":["orders"],"start":"oldest","retry":{"schedule":["1h","1h","1h","1h"]}}`, receiver.URL)))
	retriers := c.retriers()
	for via, retry := range retriers {
		c.await("job/given-up", "quarantined")
		if !retry("job/given-up") {
			t.Errorf("%s doesn't retry a quarantined resource", via)
		}
		refuse.Store(true)
		before := taken.Load()
		c.expectDrm(0, "", "publish", "orders", "--data", `"late"`)
		waits := func() (bool, string) {
			var d struct {
				Phase  string
				Events []struct{ Next time.Time }
			}
			c.runJSON(&d, "deliveries", "webhook/shop", "--waiting")
			return d.Phase == "running" && len(d.Events) == 1 && time.Until(d.Events[0].Next) > 10*time.Minute, fmt.Sprint(d)
		}
		for range 2 { // the first success after a failure triggers one more attempt of the waiting event
			sent := others.Load()
			c.expectDrm(0, "", "publish", "orders", "--data", `"fine"`)
			c.eventually("another event is delivered", func() (bool, string) { return others.Load() > sent, "" })
			c.eventually("an event waits, and the webhook is well", waits)
		}
		refuse.Store(false)
		if !retry("webhook/shop") {
			t.Fatalf("%s doesn't retry the event that waits", via)
		}
		c.eventually(via+" has the event sent", func() (bool, string) { return taken.Load() > before, "" })
	}

	// Neither interface waits for a holder if the webhook is paused.
	refuse.Store(true)
	c.expectDrm(0, "", "publish", "orders", "--data", `"late"`)
	c.eventually("an event waits", func() (bool, string) {
		output, _ := c.runDrm("deliveries", "webhook/shop")
		return strings.Contains(output, " 1 waiting"), output
	})
	c.expectDrm(0, "is paused", "pause", "webhook/shop")
	c.await("webhook/shop", "paused")
	for _, retry := range retriers {
		retry("webhook/shop")
	}
}

// Both interfaces that can cordon and drain accept and refuse the same requests, with the same result.
func TestInterfacesCordonAlike(t *testing.T) {
	long.SkipUnlessLong(t)
	c := newInterfaces(t)
	c.must(c.Put(c.ctx, "resources/job/bound", `{"requires":{"node":"a"}}`))
	c.await("job/bound", "running")
	for via, do := range map[string]func(verb, node string, force bool) (accepted bool){
		"command": func(verb, node string, force bool) bool {
			args := map[string][]string{"cordon": {fmt.Sprint("--force=", force)}, "drain": {fmt.Sprint("--force=", force), "--wait=false"}}[verb]
			_, code := c.runDrm(append([]string{verb, node}, args...)...)
			return code == 0
		},
		"HTTP": func(verb, node string, force bool) bool {
			return c.call(1, "POST", "/v1/nodes/"+node+"/"+verb, fmt.Sprintf(`{"force":%t}`, force), nil) == http.StatusOK
		},
	} {
		for _, step := range []struct {
			verb, node      string
			force, accepted bool
			state           string // of the node's cordon afterwards
		}{
			{"cordon", "a", false, true, "cordoned"},
			{"drain", "a", false, false, "cordoned"},
			{"drain", "a", true, true, "draining"},
			{"drain", "a", false, true, "draining"},
			{"cordon", "a", false, true, "cordoned"},
			{"uncordon", "a", false, true, ""},
			{"uncordon", "a", false, true, ""},
			{"cordon", "away", false, false, ""},
			{"uncordon", "away", false, false, ""},
			{"drain", "away", true, true, "draining"},
			{"uncordon", "away", false, true, ""},
		} {
			accepted, state := do(step.verb, step.node, step.force), ""
			stored, err := c.Client.Get(c.ctx, "/drm/"+cluster.CordonPath(step.node))
			c.must(err)
			for _, kv := range stored.Kvs {
				state = map[bool]string{false: "cordoned", true: "draining"}[cluster.ReadCordon(kv.Value).Drain]
			}
			if accepted != step.accepted || state != step.state {
				t.Errorf("%s: %+v: accepted %t, state %q", via, step, accepted, state)
			}
		}
	}
}

// A node's MaxBacklog limits both of its interfaces that publish.
func TestInterfacesPublishAlike(t *testing.T) {
	long.SkipUnlessLong(t)
	c := newInterfaces(t)
	release := make(chan struct{})
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-release }))
	t.Cleanup(receiver.Close)
	t.Cleanup(func() { close(release) })
	c.must(c.Put(c.ctx, "resources/webhook/slow", fmt.Sprintf(`{"url":%q,"topics":["orders"],"start":"oldest","timeout":"5m"}`, receiver.URL)))
	c.await("webhook/slow", "running")
	// More than the webhook can take into memory, so that the backlog doesn't shrink again.
	batch := slices.Repeat([]events.Event{{Topic: "orders", Data: []byte("1")}}, 3000)
	c.eventually("the topic is full", func() (bool, string) {
		_, _ = c.nodes[0].Publish(c.ctx, batch...) // it may be full already
		status := c.call(0, "POST", "/v1/events/orders", "1", nil)
		return status == http.StatusTooManyRequests, fmt.Sprint(status)
	})
	c.expectDrm(0, "", "publish", "orders", "--data", "1") // the command has no node, so no limit
	receipts, err := c.nodes[0].Publish(c.ctx, batch[0], events.Event{Topic: "other", Data: []byte("1")})
	if !errors.Is(err, events.ErrFull) || receipts[1].Err != nil {
		t.Errorf("HTTP refuses the topic, and Publish returns %+v", receipts)
	}
}
