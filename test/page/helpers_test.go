//go:build e2e

package page

import (
	"compress/gzip"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/fetch"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/browser"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// timeout bounds every wait. It is generous, because test machines may be busy.
var timeout = long.Timeout()

// tab is a page in its own browser process.
type tab struct {
	t   *testing.T
	ctx context.Context

	mu            sync.Mutex
	browserErrors []string // script errors and policy violations

	passwords []string // the answers to the next prompts
	prompts   []string // the URL of each request that has made the browser prompt for a password
}

// openTab starts a browser and waits until the page at address has rendered.
func openTab(t *testing.T, address string, width, height int64, scheme string) *tab {
	t.Helper()
	b := newTab(t, width, height, scheme)
	b.do(chromedp.Navigate(address))
	b.waitFor(`document.documentElement.classList.contains('live') && !document.querySelector('.before')`)
	return b
}

// newTab starts a browser with an empty tab. Any browser error fails the test.
func newTab(t *testing.T, width, height int64, scheme string) *tab {
	t.Helper()
	b := &tab{t: t}
	ctx := browser.Start(t, b.handleEvent)
	b.ctx = ctx
	b.do(chromedp.EmulateViewport(width, height))
	b.must(chromedp.Call(ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}, {Name: "prefers-reduced-motion", Value: "reduce"}},
	}))
	b.must(chromedp.Call(ctx, emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: "Europe/Berlin"}))
	b.must(chromedp.Call(ctx, log.Enable, cdp.Empty{}))
	t.Cleanup(func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if len(b.browserErrors) > 0 {
			t.Errorf("the browser says:\n%s", strings.Join(b.browserErrors, "\n"))
		}
	})
	return b
}

func (b *tab) must(_ any, err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *tab) do(actions ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, timeout)
	defer cancel()
	if err := chromedp.Do(ctx, actions...); err != nil {
		b.t.Fatal(err)
	}
}

// handleEvent records script errors and Content-Security-Policy violations. It ignores failed requests, which some
// tests cause on purpose.
func (b *tab) handleEvent(event any) {
	var wrong string
	switch e := event.(type) {
	case *fetch.EventRequestPaused, *fetch.EventAuthRequired:
		go b.continueRequest(e) // an event listener must not wait for the browser
	case *log.EventEntryAdded:
		if e.Entry.Level == log.EntryLevelError && !strings.HasPrefix(e.Entry.Text, "Failed to load resource") {
			wrong = e.Entry.Text
		}
	case *runtime.EventExceptionThrown:
		wrong = fmt.Sprint(e.ExceptionDetails.Text, " ", e.ExceptionDetails.Exception.Description)
	}
	if wrong != "" {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.browserErrors = append(b.browserErrors, wrong)
	}
}

// evaluate evaluates a JavaScript expression in the page.
func evaluate[T any](b *tab, expression string) T {
	b.t.Helper()
	value, err := browser.Evaluate[T](b.ctx, expression)
	if err != nil {
		b.t.Fatalf("%s: %v", expression, err)
	}
	return value
}

// waitFor waits for an expression to be true.
func (b *tab) waitFor(expression string) {
	b.t.Helper()
	var err error
	isTrue := func() (is bool) {
		is, err = browser.Evaluate[bool](b.ctx, "!!("+expression+")")
		return err == nil && is // an error may be due to a navigation in progress
	}
	if !wait.Within(timeout, isTrue) {
		b.saveScreenshot("failed")
		b.t.Fatalf("%s is not so (%v); the page says\n%s", expression, err, evaluate[string](b, `document.body.innerText`))
	}
}

// waitForText waits until the page shows text.
func (b *tab) waitForText(text string) {
	b.t.Helper()
	b.waitFor(fmt.Sprintf("document.body.innerText.includes(%q)", text))
}

// click waits for the element that selector finds, and clicks it.
func (b *tab) click(selector string) {
	b.t.Helper()
	b.waitFor(fmt.Sprintf(`(element => element && !element.click())(document.querySelector(%q))`, selector))
}

// answerPrompts makes the tab answer the next password prompts with passwords, and cancel all after those.
func (b *tab) answerPrompts(passwords ...string) {
	b.mu.Lock()
	b.passwords = passwords
	b.mu.Unlock()
	b.must(chromedp.Call(b.ctx, fetch.Enable, fetch.EnableParams{HandleAuthRequests: new(true)}))
}

// continueRequest resumes a request that the browser has intercepted, and answers its prompt, if it has one.
func (b *tab) continueRequest(event any) {
	switch e := event.(type) {
	case *fetch.EventRequestPaused:
		// The request may have been cancelled.
		_, _ = chromedp.Call(b.ctx, fetch.ContinueRequest, fetch.ContinueRequestParams{RequestID: e.RequestID})
	case *fetch.EventAuthRequired:
		answer := &fetch.AuthChallengeResponse{Response: fetch.AuthChallengeResponseResponseCancelAuth}
		b.mu.Lock()
		b.prompts = append(b.prompts, e.Request.URL)
		if len(b.passwords) > 0 {
			answer = &fetch.AuthChallengeResponse{Response: fetch.AuthChallengeResponseResponseProvideCredentials, Username: "me", Password: b.passwords[0]}
			b.passwords = b.passwords[1:]
		}
		b.mu.Unlock()
		_, _ = chromedp.Call(b.ctx, fetch.ContinueWithAuth, fetch.ContinueWithAuthParams{RequestID: e.RequestID, AuthChallengeResponse: answer})
	}
}

// press types keys, one after the other.
func (b *tab) press(keys ...string) {
	b.t.Helper()
	for _, key := range keys {
		for _, r := range key {
			events := kb.Encode(r)
			down, up := *events[0], *events[len(events)-1]
			if len(events) == 3 { // send the text with keydown, so that preventDefault suppresses it
				down.Type, down.Text = input.DispatchKeyEventTypeKeyDown, events[1].Text
			}
			b.must(chromedp.Call(b.ctx, input.DispatchKeyEvent, down))
			b.must(chromedp.Call(b.ctx, input.DispatchKeyEvent, up))
		}
	}
}

// saveScreenshot saves a screenshot if -pictures is set.
func (b *tab) saveScreenshot(name string) {
	if *pictures == "" {
		return
	}
	png, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	if err = errors.Join(err, os.MkdirAll(*pictures, 0o755)); err == nil {
		err = os.WriteFile(*pictures+"/"+name+".png", png, 0o644)
	}
	if err != nil {
		b.t.Error(err)
	}
}

var axe = sync.OnceValues(func() (string, error) {
	packed, err := os.Open("testdata/axe.min.js.gz")
	if err != nil {
		return "", err
	}
	defer packed.Close()
	text, err := gzip.NewReader(packed)
	if err != nil {
		return "", err
	}
	script, err := io.ReadAll(text)
	return string(script), err
})

// checkAccessibility runs axe-core on the current page, which checks contrast, names, roles and order.
func (b *tab) checkAccessibility() {
	b.t.Helper()
	script, err := axe()
	if err != nil {
		b.t.Fatal(err)
	}
	evaluate[any](b, script+";null")
	found := evaluate[[]string](b, `axe.run().then(r => r.violations.flatMap(v => v.nodes.map(n => v.id + ': ' + n.failureSummary.replace(/\s+/g, ' ') + ' ' + n.html.slice(0, 200))))`)
	for _, f := range found[:min(len(found), 10)] {
		b.t.Errorf("%s, %s", evaluate[string](b, "location.hash"), f)
	}
}

var pictures = flag.String("pictures", "", "where to keep pictures of the page")

func TestMain(m *testing.M) { os.Exit(etcdtest.Main(m)) }

// testCluster is a cluster of in-process nodes on a real etcd. Its resources do nothing.
type testCluster struct {
	t      *testing.T
	prefix string
	etcd   *clientv3.Client
	nodes  map[string]*testNode
}

type testNode struct {
	*drm.Node
	url    string
	server *http.Server
}

var clusterCount atomic.Int32

func newTestCluster(t *testing.T) *testCluster {
	t.Helper()
	etcd := etcdtest.Client(t, []string{os.Getenv("ETCDCTL_ENDPOINTS")})
	return &testCluster{t: t, prefix: fmt.Sprintf("/town-%d/", clusterCount.Add(1)), etcd: etcd, nodes: map[string]*testNode{}}
}

// kinds are the names of the built-in kinds.
var kinds = []string{"http_poll", "imap", "redis", "webhook", "websocket"}

// runFakeResource blocks until ctx ends, unless the spec has the field "fails" or "finishes".
func runFakeResource(ctx context.Context, r *drm.Resource) error {
	if _, why, fails := strings.Cut(string(r.Spec), `"fails":"`); fails {
		why, _, _ = strings.Cut(why, `"`)
		return errors.New(why)
	}
	if !strings.Contains(string(r.Spec), `"finishes"`) {
		<-ctx.Done()
	}
	return nil
}

// start starts a node that serves its page.
func (c *testCluster) start(o drm.Options) *testNode {
	c.t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		c.t.Fatal(err)
	}
	o.Prefix, o.Address, o.Log, o.Version = c.prefix, listener.Addr().String(), slog.New(slog.DiscardHandler), "1.0.0"
	o.TTL = time.Minute // tolerates a busy machine
	node, err := drm.Open(c.t.Context(), o)
	if err != nil {
		c.t.Fatal(err)
	}
	for _, kind := range kinds {
		node.HandleFunc(kind, runFakeResource)
	}
	h := &testNode{node, "http://" + o.Address + "/", &http.Server{Handler: node.Handler()}}
	c.nodes[o.ID] = h
	ended := make(chan error, 2)
	go func() { ended <- node.Run(context.Background()) }()
	go func() { ended <- h.server.Serve(listener) }()
	c.t.Cleanup(func() {
		if err := errors.Join(h.server.Close(), node.Close()); err != nil {
			c.t.Error(err)
		}
		<-ended
		<-ended
	})
	return h
}

// put writes specs to etcd in batches.
func (c *testCluster) put(specs map[string]string) {
	c.t.Helper()
	var ops []clientv3.Op
	send := func() {
		if _, err := c.etcd.Txn(c.t.Context()).Then(ops...).Commit(); err != nil {
			c.t.Fatal(err)
		}
		ops = nil
	}
	for key, spec := range specs {
		if ops = append(ops, clientv3.OpPut(c.prefix+"resources/"+key, spec)); len(ops) == 100 {
			send()
		}
	}
	send()
}

// newSampleCluster returns three nodes with twelve resources, of which one fails and one can't be assigned.
func newSampleCluster(t *testing.T) *testCluster {
	t.Helper()
	c, six := newTestCluster(t), int64(6)
	c.start(drm.Options{ID: "fra-1", Zone: "fra", Environment: "production=red"})
	c.start(drm.Options{ID: "ams-1", Zone: "ams", Environment: "production=red"})
	c.start(drm.Options{ID: "par-1", Zone: "par", Environment: "production=red", Capacity: &six})
	c.put(map[string]string{
		"http_poll/shipments":  `{"url":"https://api.carrier.example/v2/track","fails":"https://api.carrier.example/v2/track answered 503 Service Unavailable"}`,
		"http_poll/weather":    `{"url":"https://weather.example/v1/now"}`,
		"imap/support":         `{"url":"imaps://mail.example.com/support","user":"support","password":"hunter2"}`,
		"redis/alerts":         `{}`,
		"redis/sessions":       `{}`,
		"webhook/billing":      `{}`,
		"webhook/crm":          `{}`,
		"webhook/shop":         `{}`,
		"websocket/quotes-fx":  `{}`,
		"websocket/trades-btc": `{"weight":3}`,
		"websocket/trades-eth": `{}`,
		"websocket/trades-us":  `{"requires":{"zone":"us-1"}}`,
	})
	return c
}

// waitForClaims waits until exactly n resources are claimed.
func (c *testCluster) waitForClaims(n int64) {
	c.t.Helper()
	wait.UntilState(c.t, fmt.Sprint(n, " resources are held"), func() (bool, string) {
		answer, err := c.etcd.Get(c.t.Context(), c.prefix+"claims/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil {
			c.t.Fatal(err)
		}
		return answer.Count == n, fmt.Sprint(answer.Count)
	})
}

// modRevision returns the revision of a key's last write.
func (c *testCluster) modRevision(path string) int64 {
	c.t.Helper()
	answer, err := c.etcd.Get(c.t.Context(), c.prefix+path)
	if err != nil || len(answer.Kvs) != 1 {
		c.t.Fatalf("get %s: %v, %v", path, answer, err)
	}
	return answer.Kvs[0].ModRevision
}

// waitForWrite waits until a key is written at a revision greater than after.
func (c *testCluster) waitForWrite(path string, after int64) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	for range c.etcd.Watch(ctx, c.prefix+path, clientv3.WithRev(after+1)) {
		return
	}
	c.t.Errorf("%s was not written again", path)
}
