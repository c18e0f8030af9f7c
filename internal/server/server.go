// Package server is the HTTP side of a node: is it well, who holds what, and its metrics.
//
// Any node answers for the whole cluster, because every node's view has all of it. A GET changes nothing. Access
// decides who may use which route, and hostCheck protects against DNS rebinding. openapi.json describes every route.
//
// Revisions and epochs are 64 bits wide and travel as decimal strings, as in etcd's own JSON: JavaScript and jq would
// round large ones silently. They are to be compared as integers. All other numbers are small.
package server

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/history"
	"github.com/drm-cluster/drm/internal/page"
	"github.com/drm-cluster/drm/internal/rates"
)

// Options says what a node's HTTP side is made of. Cluster, Control, Metrics and Node are required.
type Options struct {
	Cluster Cluster
	Control *control.Client
	// Without lists the paths of routes that are not served.
	Without []string
	// Look is events.Look on the node's store.
	Look func(ctx context.Context, topic string, after *events.Position, most int) (events.Excerpt, error)
	// More are routes beside the node's own.
	More []Route
	// Send is that of a *websocket.Runner; nil: nothing is sent here.
	Send func(ctx context.Context, id string, data []byte, binary bool) (epoch int64, err error)
	// Rates tells what resources held here do in a second; nil: nobody counts.
	Rates *rates.Rates
	// Trouble returns what keeps the store from doing what it is asked, though it answers, and what to do; nil for
	// nothing.
	Trouble func() error
	History *history.History // nil: nothing is remembered
	Metrics http.Handler
	Node    string // the node's id; also a name under which it may be called
	Version string // of the program
	Prefix  string // of drm's keys in the store, to name them in full; default /drm/
	// Environment is what the page says at its top.
	Environment page.Environment
	Dev         bool // the cluster is that of drm dev
	// AllowedHosts are further names under which the node may be called, each with or without a port. One that begins
	// with a dot stands for every name that ends with it. localhost and IP addresses always may.
	AllowedHosts []string
	Access       *Access      // who may do what; nil: everybody has every permission but put
	Log          *slog.Logger // of what goes wrong in answering; nil: nowhere
}

// Cluster is the node's view: the methods of a *cluster.Loop. All may be called concurrently.
type Cluster struct {
	Stats     func() cluster.Stats
	Info      func(context.Context) (cluster.ClusterInfo, error)
	Resource  func(context.Context, cluster.Key) (cluster.ResourceInfo, bool, error)
	Resources func(ctx context.Context, kind string, after cluster.Key, limit int) ([]cluster.ResourceInfo, error)
	Find      func(ctx context.Context, keys []cluster.Key) (found []cluster.ResourceInfo, rev int64, err error)
}

const (
	// queryTimeout is how long a request may wait for the loop and the store.
	queryTimeout = 5 * time.Second
	// maxLoopQueries is how many requests may ask the loop at a time: it answers between its own turns, and
	// nobody who reads may keep it from renewing.
	maxLoopQueries = 2
)

// New returns the handler of everything that a node serves. It may be used concurrently.
func New(o Options) http.Handler {
	s := newServer(o)
	return s.newHandler(s.routes())
}

// NewProbes returns the handler of a node's health and metrics alone, for a listener of their own: whoever reaches that
// may see them.
func NewProbes(o Options) http.Handler {
	s := newServer(o)
	s.probesOnly = true
	var probes []route
	for _, r := range s.routes() {
		if !strings.HasPrefix(r.path, "/v1/") {
			r.permission = permNone
			probes = append(probes, r)
		}
	}
	return s.newHandler(probes)
}

func newServer(o Options) *server {
	s := &server{
		Options:   o,
		loopSlots: make(chan struct{}, maxLoopQueries), publishSlots: make(chan struct{}, maxPublishing),
		sendSlots: make(chan struct{}, maxSending), eventListSlots: make(chan struct{}, maxEventLists), boardSlots: make(chan struct{}, maxBoards),
		historySlots: make(chan struct{}, maxLoopQueries), streamSlots: make(chan struct{}, maxStreams), peers: o.Access.Caller(),
	}
	for range specQueues {
		s.specWrites = append(s.specWrites, make(chan struct{}, 1))
	}
	if s.Log == nil {
		s.Log = slog.New(slog.DiscardHandler)
	}
	if s.Prefix == "" {
		s.Prefix = "/drm/"
	}
	// A request to a store that doesn't answer would wait for its timeout, and keep others from the loop meanwhile.
	s.Control = o.Control.WithCheck(func(context.Context) error {
		if stale := s.staleness(); stale != nil {
			return stale
		}
		return nil
	})
	return s
}

// newHandler serves some routes.
func (s *server) newHandler(routes []route) http.Handler {
	s.served = routes
	mux := http.NewServeMux()
	methods := map[string][]string{} // by path
	for _, r := range routes {
		mux.HandleFunc(r.method+" "+r.path, s.withAuthorization(r))
		methods[r.path] = append(methods[r.path], r.method)
	}
	for path, served := range methods {
		mux.HandleFunc(path, s.methodNotAllowed(served))
	}
	mux.HandleFunc("/", s.notFound)

	// Pages of other origins, in the browser of somebody who can reach this node, are not to change anything.
	if !s.probesOnly {
		for _, name := range page.Files {
			mux.HandleFunc("GET /"+name, func(w http.ResponseWriter, _ *http.Request) { s.logResponseError(page.File(w, name)) })
		}
	}
	crossOrigin := http.NewCrossOriginProtection()
	crossOrigin.SetDenyHandler(http.HandlerFunc(s.denyCrossOrigin))
	return withSecurityHeaders(newHostCheck(append([]string{s.Node}, s.AllowedHosts...), crossOrigin.Handler(s.markStale(mux))))
}

type server struct {
	Options
	served         []route
	probesOnly     bool          // nothing but health and metrics
	loopSlots      chan struct{} // holds a place per request that asks the loop
	publishSlots   chan struct{} // and one per request that publishes
	sendSlots      chan struct{} // and one per message that is sent
	eventListSlots chan struct{} // and one per request that looks at a topic
	boardSlots     chan struct{} // and one per board that is put together
	historySlots   chan struct{} // and one per request that asks the history
	streamSlots    chan struct{} // and one per stream of changes
	peers          *Caller       // of other nodes

	specWrites []chan struct{} // one semaphore for each of specQueues
}

// route is one thing that is served, for the mux and for the index.
type route struct {
	method     string // any but GET is a write: it is logged, and refused by --read-only
	path       string // a pattern of http.ServeMux
	summary    string
	serve      http.HandlerFunc
	permission permissions // one of them; none: it is for everybody
}

func (s *server) routes() []route {
	routes := []route{
		{"GET", "/{$}", "this list; to browsers a page of who holds what, and what happened", s.serveIndex, permRead},
		{"GET", "/metrics", "metrics for Prometheus", s.Metrics.ServeHTTP, permRead},
		{"GET", "/healthz", "200 while the node itself works, whether or not etcd does; ?verbose lists each check", s.serveLiveness, permNone},
		{"GET", "/livez", "the same, as Kubernetes names it", s.serveLiveness, permNone},
		{"GET", "/-/healthy", "the same, as Prometheus names it", s.serveLiveness, permNone},
		{"GET", "/readyz", "200 once the node holds a trusted lease and has made its first plan; ?verbose lists each check", s.serveReadiness, permNone},
		{"GET", "/-/ready", "the same, as Prometheus names it", s.serveReadiness, permNone},
		{"GET", "/v1/openapi.json", "this API as an OpenAPI 3.1 document", s.jsonHandler(s.getOpenAPI), permRead},
		{"GET", "/v1/cluster", "the nodes, how much each holds, and what has no holder and why", s.loopHandler(s.getCluster), permRead},
		{"GET", "/v1/board", "who holds what, of all resources at once and in short; ?q=", s.serveBoard, permRead},
		{"GET", "/v1/history", "what has happened, by its causes; ?since= ?until= ?resource= ?node= ?moves=", s.historyHandler(s.getHistory), permRead},
		{"GET", "/v1/history/{id}", "one of them, with all that followed from it; ?after= ?limit=", s.historyHandler(s.getHistoryEntry), permRead},
		{"GET", "/v1/changes", "a stream of what changes, as it does (text/event-stream); ?after=", s.serveChanges, permRead},
		{"GET", "/v1/resources", "resources and their holders, in pages; ?kind= ?state= ?limit= ?after=", s.loopHandler(s.listResources), permRead},
		{"GET", "/v1/resources/{kind}/{id}", "one resource: spec, holder, epoch, state, last error", s.getResource, permRead},
		{"PUT", "/v1/resources/{kind}/{id}", "create a resource or replace its spec; If-Match, If-None-Match", s.putResource, permPut},
		{"DELETE", "/v1/resources/{kind}/{id}", "remove a resource; If-Match", s.deleteResource, permPut},
		{"POST", "/v1/resources/{kind}/{id}/retry", "try it again now, if it failed or was given up", s.jsonHandler(s.retryResource), permOperate},
		{"GET", "/v1/events/{topic}", "the last events of a topic, or those after a position; ?after= ?limit=", s.serveEvents, permRead},
		{"POST", "/v1/events/{topic}", "publish an event, or a batch of CloudEvents; answered when etcd has it", s.servePublish, permPublish},
		{"GET", "/v1/resources/{kind}/{id}/explain", "why it is where it is, or why it is nowhere, and what speaks against each node", s.loopHandler(s.explainPlacement), permRead},
		{"POST", "/v1/nodes/{node}/cordon", "give a node nothing more; what it holds stays", s.loopHandler(s.cordonNode), permOperate},
		{"POST", "/v1/nodes/{node}/drain", "move everything from a node to others, or say where it would go", s.loopHandler(s.drainNode), permOperate},
		{"POST", "/v1/nodes/{node}/uncordon", "let a node take its part again; ends a drain too", s.loopHandler(s.uncordonNode), permOperate},
		{"GET", "/v1/locks", "the locks that are held, each with its holder and waiters", s.loopHandler(s.listLocks), permRead},
	}
	routes = append(routes, s.activityRoutes()...)
	if s.Dev {
		routes = append(routes, route{"POST", "/v1/nodes/{node}/kill", "kill a node's worker, to see what happens", s.killWorker, permOperate})
	}
	if s.Send != nil {
		routes = append(routes, route{
			"POST", sendPath, "of a websocket: send the body as a message; answered when it is written to the connection", s.serveSend, permOperate,
		})
	}
	for _, r := range s.More {
		method, needs := http.MethodGet, permRead
		if r.Posts {
			method, needs = http.MethodPost, permOperate
		}
		routes = append(routes, route{method, r.Path, r.Says, s.jsonHandler(r.Answer), needs})
	}
	return slices.DeleteFunc(routes, func(r route) bool { return slices.Contains(s.Without, r.path) })
}

// loopHandler makes a handler of a function that asks the loop or the store: its answer, or its error, is told as JSON.
func (s *server) loopHandler(handle func(*http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
		defer cancel()
		if err := s.acquireLoopSlot(ctx); err != nil {
			s.writeError(w, err)
			return
		}
		defer s.releaseLoopSlot()
		value, err := handle(r.WithContext(ctx))
		if err != nil {
			s.writeError(w, err)
			return
		}
		s.writeJSON(w, http.StatusOK, value)
	}
}

// acquireLoopSlot waits until the loop may be asked; leave is to be called when it has answered.
func (s *server) acquireLoopSlot(ctx context.Context) error { return acquireSlot(ctx, s.loopSlots) }

// acquireSlot waits for one of some places.
func acquireSlot(ctx context.Context, slots chan<- struct{}) error {
	select {
	case slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return httpError{http.StatusServiceUnavailable, "others ask this node too; try again in a moment, or ask another node"}
	}
}

func (s *server) releaseLoopSlot() { <-s.loopSlots }

// Route is something that a program serves beside what every node does, such as what a kind has to say.
type Route struct {
	Path   string // a pattern of http.ServeMux
	Says   string // for the index
	Posts  bool   // it does something, so it is asked for with POST
	Answer func(*http.Request) (any, error)
}

// Problem is an error that the caller can do something about; its text says what.
func Problem(status int, text string) error { return httpError{status, text} }

// StatusOf returns the status of a Problem.
func StatusOf(err error) (status int, ok bool) {
	var p httpError
	ok = errors.As(err, &p)
	return p.status, ok
}

// Query reads the query strictly: a parameter that is not among those allowed is a Problem.
func Query(r *http.Request, allowed ...string) (url.Values, error) { return parseQuery(r, allowed...) }

// Key is the resource that the path of a request names.
func Key(r *http.Request) (cluster.Key, error) {
	key, err := control.ParseKey(r.PathValue("kind"), r.PathValue("id"))
	if err != nil {
		return key, badRequest("%v", err)
	}
	return key, nil
}

// jsonHandler makes a handler of a Route's function.
func (s *server) jsonHandler(handle func(*http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		value, err := handle(r)
		if errors.Is(err, cluster.ErrNoResource) {
			if key, keyErr := Key(r); keyErr == nil {
				err = s.resourceNotFound(key)
			}
		}
		if status, ok := StatusOf(err); ok && status == http.StatusTooManyRequests {
			w.Header().Set("Retry-After", "1")
		}
		if err != nil {
			s.writeError(w, err)
			return
		}
		s.writeJSON(w, http.StatusOK, value)
	}
}

// openAPIDocument describes every route that a node can have. TestOpenAPI (test/integration) compares it with a node.
//
//go:embed openapi.json
var openAPIDocument []byte

// getOpenAPI returns the OpenAPI document without the paths that this node doesn't serve.
func (s *server) getOpenAPI(r *http.Request) (any, error) {
	if _, err := parseQuery(r); err != nil {
		return nil, err
	}
	var document struct {
		OpenAPI    string                     `json:"openapi"`
		Info       json.RawMessage            `json:"info"`
		Servers    json.RawMessage            `json:"servers"`
		Security   json.RawMessage            `json:"security"`
		Paths      map[string]json.RawMessage `json:"paths"`
		Components json.RawMessage            `json:"components"`
	}
	err := json.Unmarshal(openAPIDocument, &document)
	muxSyntax := strings.NewReplacer("{$}", "", "...}", "}")
	maps.DeleteFunc(document.Paths, func(path string, _ json.RawMessage) bool {
		return !slices.ContainsFunc(s.served, func(r route) bool { return muxSyntax.Replace(r.path) == path })
	})
	return document, err
}

// staleHeader is on every answer of a node whose view is stale. Its value is when etcd last answered.
const staleHeader = "Drm-Stale-Since"

// staleness returns why the node's view is out of date, nil if it is fresh. A server without Stats has no view.
func (s *server) staleness() *cluster.Stale {
	if s.Cluster.Stats == nil {
		return nil
	}
	return s.Cluster.Stats().Stale
}

// markStale adds staleHeader to the answers of next.
func (s *server) markStale(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if stale := s.staleness(); stale != nil {
			w.Header().Set(staleHeader, stale.Since.Format(time.RFC3339))
		}
		next.ServeHTTP(w, r)
	})
}
