//go:build linux

package campaign

import (
	"context"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/testing/fleet"
)

// openWebPage is the web page in a browser that stays open for the whole campaign. It is loaded through a reverse
// proxy, so it isn't reloaded when its node fails, but continues the change stream at another node.
type openWebPage struct {
	tab context.Context

	mu         sync.Mutex
	node       *fleet.Node        // the proxy's backend
	served     context.Context    // ends when the backend changes
	disconnect context.CancelFunc // ends served
}

// openWebPage starts the proxy and the browser, if the machine has one.
func (c *campaign) openWebPage() {
	if !hasBrowser() {
		c.logf("NO CHROMIUM ON PATH, so the page is not compared")
		return
	}
	c.webPage = &openWebPage{disconnect: func() {}}
	c.steerWebPage(nil)
	url := c.serveHTTP("127.0.0.1", c.webPage)
	c.webPage.tab = c.openTab(url)
	isLive, err := evaluate[bool](c.webPage.tab, `document.documentElement.classList.contains('live')`)
	if c.must(err); !isLive {
		c.t.Fatal("the browser has not loaded the page's scripts")
	}
}

// ServeHTTP forwards a request to the backend. A failure closes the connection, as a node's failure would.
func (p *openWebPage) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	backend, served := &url.URL{Scheme: "http", Host: p.node.Address}, p.served
	p.mu.Unlock()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(served, cancel)()
	proxy := httputil.NewSingleHostReverseProxy(backend)
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	proxy.ServeHTTP(w, r.WithContext(ctx))
}

// steerWebPage moves the page to another node if its own has failed, or is about to be hit by one of faults. It reports
// whether the page has a usable node. One with a wrong clock is not, because the chart's times are compared.
func (c *campaign) steerWebPage(faults []injection) (served bool) {
	p := c.webPage
	if p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	usable := slices.DeleteFunc(slices.Clone(c.nodes[:]), func(n *fleet.Node) bool {
		isHit := slices.ContainsFunc(faults, func(f injection) bool { return nodeID(f.node) == n.ID })
		return isHit || !isRunning(n) || c.unreachable[n.ID] || c.clockStepped[n.ID]
	})
	if len(usable) > 0 && !slices.Contains(usable, p.node) {
		p.disconnect()
		p.node = usable[0]
		p.served, p.disconnect = context.WithCancel(c.ctx)
	}
	return len(usable) > 0
}

// webPageContent is what the page's model has, and what the page shows.
type webPageContent struct {
	Nodes     []reportedNode
	Resources []reportedResource
	History   []struct {
		reportedEntry
		Text string
	}
	Outage, Alarm bool
	Problems      []string // the titles in the list of what needs attention
	Chart         struct {
		Begin, End, Left, Width float64 // its times in milliseconds, and its extent in pixels
		Bands                   []struct{ X, Width, Height float64 }
	}
}

// readWebPageScript returns a webPageContent.
const readWebPageScript = `(async () => {
  const [{live, renderNow}, {describeEvent}] = await Promise.all([import('./state.js'), import('./summary.js')]);
  renderNow();
  const all = selector => [...document.querySelectorAll(selector)];
  const numbers = (names, read) => Object.fromEntries(names.map(name => [name, Number(read(name))]));
  const toText = parts => [parts].flat(Infinity).filter(Boolean).map(part => part.textContent ?? part).join('');
  return {
    nodes: live.nodes.map(({id, state, held}) => ({id, state, held})),
    resources: [...live.resources.values()].map(({key, holder, phase}) => ({resource: key, holder, phase})),
    history: live.history.map(e => ({id: e.id, what: e.type, node: e.node, why: e.note, text: toText(describeEvent(e))})),
    outage: Boolean(live.outage),
    alarm: Boolean(live.alarm) && document.body.innerText.includes('NOSPACE'),
    problems: all('.todo li > a').map(link => link.textContent),
    chart: {
      ...numbers(['begin', 'end', 'left', 'width'], name => all('.tracks')[0]?.dataset[name] ?? 0),
      bands: all('.tracks .band').map(band => numbers(['x', 'width', 'height'], name => band.getAttribute(name))),
    },
  };
})()`

// compareWebPage checks the page that has been open since the start.
func (c *campaign) compareWebPage(t *truth) error {
	if !c.steerWebPage(nil) {
		return nil
	}
	webPage, err := evaluate[webPageContent](c.webPage.tab, readWebPageScript)
	if err != nil {
		return err
	}
	p := problems{t.compareResources(webPage.Resources), t.compareEtcd(webPage.Outage, webPage.Alarm)}
	if t.down {
		return p.err()
	}
	p = append(p, t.compareNodeStates(webPage.Nodes), t.compareFailovers(webPage))
	// Each poll has a cause of its own, and the invalid resources share one.
	for _, title := range webPage.Problems {
		if strings.HasSuffix(title, " http_polls") && !t.full {
			p.addf("it lists %q under one cause, but each poll has its own", title)
		}
	}
	for _, blackout := range c.blackouts {
		if !webPage.showsBlackout(blackout) {
			p.addf("its chart has unbroken bands, although nothing ran from %v to %v", blackout.from, blackout.until)
		}
	}
	return p.err()
}

var failedOver = regexp.MustCompile(`(\d+) (?:resources? )?failed over`)

// compareFailovers checks the page's sentence about each dead node.
func (t *truth) compareFailovers(webPage webPageContent) error {
	var p problems
	for _, e := range webPage.History {
		end := t.dead[e.Node]
		if !e.isCrash() || !e.wasSeen() || t.isForgotten(end) || e.ID < end.rev {
			continue
		}
		got := "0"
		if match := failedOver.FindStringSubmatch(e.Text); match != nil {
			got = match[1]
		}
		if got != strconv.Itoa(end.failedOver) || strings.Contains(e.Text, "held no") != (len(end.held) == 0) {
			p.addf("it says %q, but %d of %d resources have failed over", e.Text, end.failedOver, len(end.held))
		}
	}
	return p.err()
}

// showsBlackout reports whether the chart has a place near a period where no node holds resources, or doesn't reach
// back that far.
func (webPage webPageContent) showsBlackout(period interval) bool {
	const (
		emptyHeight = 1.5 // of the band of a node that holds nothing
		maxShift    = 20  // the chart moves close events apart by this much
	)
	chart := webPage.Chart
	toX := func(t time.Time) float64 {
		return chart.Left + (float64(t.UnixMilli())-chart.Begin)/(chart.End-chart.Begin)*chart.Width
	}
	first, last := max(toX(period.from)-maxShift, chart.Left), min(toX(period.until)+maxShift, chart.Left+chart.Width)
	for x := first; x < last; x++ {
		isHeld := func(b struct{ X, Width, Height float64 }) bool {
			return b.X <= x && x <= b.X+b.Width && b.Height > emptyHeight
		}
		if !slices.ContainsFunc(chart.Bands, isHeld) {
			return true
		}
	}
	return toX(period.from) < chart.Left
}
