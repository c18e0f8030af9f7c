// Package server implements a node's HTTP API, health probes and metrics endpoint, and a client for them.
//
// Any node can respond for the whole cluster, because every node's view covers all of it. A GET changes nothing,
// except that one for a token may refresh it. Access controls which client may use which route, and hostCheck protects
// against DNS rebinding. openapi.json describes every route.
//
// Revisions and epochs have 64 bits and are encoded as decimal strings, as in etcd's own JSON, because JavaScript and
// jq would silently round large numbers. Clients should compare them as integers. All other numbers are small.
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
	"github.com/drm-cluster/drm/internal/control/history"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/node/page"
	"github.com/drm-cluster/drm/metrics/rates"
)

// Options configures a node's HTTP server. Cluster, Control, Metrics and Node are required.
type Options struct {
	Cluster Cluster
	Control *control.Client
	// ReadTopic reads the events of a topic: eventlog.ReadTopic on the node's store.
	ReadTopic func(ctx context.Context, topic string, after *events.Position, most int) (eventlog.Excerpt, error)
	// ExtraRoutes lists additional routes.
	ExtraRoutes []Route
	// Send is the Send method of a *websocket.Runner. If it is nil, the send route is not served.
	Send func(ctx context.Context, id string, data []byte, binary bool) (epoch int64, err error)
	// Token is the Token method of a *tokens.Registry. If it is nil, the node holds no resource with a login.
	Token func(context.Context, cluster.Key) (control.Token, error)
	// Rates measures the activity of this node's resources. It may be nil.
	Rates *rates.Rates
	// Trouble returns an error, with advice, while the store is reachable but unusable, and nil otherwise.
	Trouble func() error
	// HasHandlers reports whether the node has any handler; if nil, it has. A node without one doesn't join the
	// cluster and has no history. It is ready while ProbeStore returns nil.
	HasHandlers func() bool
	ProbeStore  func(context.Context) error
	// Lifetime ends when the node has left the cluster or is closed. Streams then end, and requests for new ones get
	// its cause as their error. If nil, it never ends.
	Lifetime context.Context

	History *history.History // if nil, there is no history and no change stream
	Metrics http.Handler
	Node    string // the node's ID, which is also an allowed host name
	Version string // the program's version
	Prefix  string // prefix of drm's etcd keys, for showing full keys; default /drm/
	// Environment is the label at the top of the web page.
	Environment page.Environment
	Dev         bool // the node belongs to drm dev
	// AllowedHosts are additional names that the Host header may have, each with or without a port. A name with a
	// leading dot matches all its subdomains. localhost and IP addresses are always allowed.
	AllowedHosts []string
	Access       *Access      // access control; if nil, local clients have every permission but put and token
	Log          *slog.Logger // if nil, nothing is logged
}

// Cluster gives access to the node's view, through the methods of a *cluster.Loop. All must be safe for concurrent use.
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
	// maxLoopQueries limits concurrent queries of the loop. The loop serves them between its own iterations, and
	// readers must not delay its lease renewals.
	maxLoopQueries = 2
	// metricsPath is served to every client unless the node has access control.
	metricsPath = "/metrics"
)

// New returns the handler of all routes of a node. It is safe for concurrent use.
func New(o Options) http.Handler {
	s := newServer(o)
	return s.newHandler(s.routes())
}

// NewProbes returns a handler of only the health and metrics routes, for a separate listener. It requires no
// authentication, and accepts any host name.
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

// newServer returns a server with defaults for the unset options.
func newServer(o Options) *server {
	s := &server{
		Options:   o,
		loopSlots: make(chan struct{}, maxLoopQueries), historySlots: make(chan struct{}, maxLoopQueries), peers: o.Access.Caller(),
		shutdowns: shutdowns{byServer: map[*http.Server]context.Context{}},
	}
	for range specQueues {
		s.specWrites = append(s.specWrites, make(chan struct{}, 1))
	}
	if s.Log == nil {
		s.Log = slog.New(slog.DiscardHandler)
	}
	if s.HasHandlers == nil {
		s.HasHandlers = func() bool { return true }
	}
	if s.Token == nil {
		s.Token = func(context.Context, cluster.Key) (control.Token, error) { return control.Token{}, control.ErrNotHeld }
	}
	if s.Lifetime == nil {
		s.Lifetime = context.Background()
	}
	if s.Prefix == "" {
		s.Prefix = "/drm/"
	}
	// Fail fast while the view is stale. A request to an unreachable etcd would hold a loop slot until it times out.
	s.fullControl = o.Control.WithCheck(func(context.Context) error {
		if stale := s.staleness(); stale != nil {
			return stale
		}
		return nil
	})
	s.Control = s.fullControl.WithConfig(func(cfg *control.Config) { cfg.HideLastLines = true })
	return s
}

// newHandler returns the handler of routes, wrapped in authorization, cross-origin protection, security headers and
// the audit log. Unless it serves only probes, it also checks the host name.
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

	// A page of another origin must not write through the browser of a user who can reach this node.
	crossOrigin := http.NewCrossOriginProtection()
	crossOrigin.SetDenyHandler(http.HandlerFunc(s.denyCrossOrigin))
	handler := crossOrigin.Handler(s.markStale(mux))
	if !s.probesOnly {
		for _, name := range page.Files {
			mux.HandleFunc("GET /"+name, func(w http.ResponseWriter, _ *http.Request) { s.logResponseError(page.File(w, name)) })
		}
		handler = newHostCheck(append([]string{s.Node}, s.AllowedHosts...), handler)
	}
	return s.withAuditLog(mux, withSecurityHeaders(handler))
}

type server struct {
	Options
	fullControl  *control.Client // Control with the last lines of commands; see controlFor
	served       []route
	probesOnly   bool          // serves only health and metrics
	loopSlots    chan struct{} // semaphore for queries of the loop
	historySlots chan struct{} // semaphore for history requests
	peers        *Caller       // client for other nodes
	shutdowns    shutdowns

	specWrites []chan struct{} // one semaphore for each of specQueues
}

// route describes one endpoint, for the mux and for the index.
type route struct {
	method     string // any but GET is a write: it is logged, and refused by --read-only
	path       string // a pattern of http.ServeMux
	summary    string
	serve      http.HandlerFunc
	permission permissions // any one of these is required; permNone means public
}

// routes returns all routes that the options enable.
func (s *server) routes() []route {
	routes := []route{
		{"GET", "/{$}", "this list, or the web page for browsers", s.serveIndex, permRead},
		{"GET", metricsPath, "metrics for Prometheus", s.Metrics.ServeHTTP, permRead},
		{"GET", "/healthz", "liveness: 200 while the node itself works, whether or not etcd does; ?verbose lists each check", s.serveLiveness, permNone},
		{"GET", "/livez", "the same, under its Kubernetes name", s.serveLiveness, permNone},
		{"GET", "/-/healthy", "the same, under its Prometheus name", s.serveLiveness, permNone},
		{"GET", "/readyz", "readiness: 200 once the node holds a trusted lease and has made its first plan, or without handlers while etcd answers; ?verbose lists each check", s.serveReadiness, permNone},
		{"GET", "/-/ready", "the same, under its Prometheus name", s.serveReadiness, permNone},
		{"GET", "/v1/openapi.json", "this API as an OpenAPI 3.1 document", s.jsonHandler(s.getOpenAPI), permRead},
		{"GET", "/v1/cluster", "the nodes, their load, and why resources are unassigned", s.loopHandler(s.getCluster), permRead},
		{"GET", "/v1/board", "a summary of all resources and their holders; ?q=", s.queueHandler(make(chan struct{}, maxBoards), boardTimeout, s.serveBoard), permRead},
		{"GET", "/v1/history", "the cluster's history, grouped by cause; ?since= ?until= ?resource= ?node= ?moves=", s.historyHandler(s.getHistory), permRead},
		{"GET", "/v1/history/{id}", "one history entry with its moves; ?after= ?limit=", s.historyHandler(s.getHistoryEntry), permRead},
		{"GET", "/v1/changes", "a live stream of changes (text/event-stream); ?after=", s.streamHandler(s.limitHandler(maxStreams, "change streams", s.serveChanges)), permRead},
		{"GET", "/v1/resources", "resources and their holders, in pages; ?kind= ?state= ?limit= ?after=", s.loopHandler(s.listResources), permRead},
		{"GET", "/v1/resources/{kind}/{id}", "one resource: spec, holder, epoch, state, last error", s.getResource, permRead},
		{"PUT", "/v1/resources/{kind}/{id}", "create a resource or replace its spec; If-Match, If-None-Match", s.putResource, permPut},
		{"DELETE", "/v1/resources/{kind}/{id}", "remove a resource; If-Match", s.deleteResource, permPut},
		{"POST", "/v1/resources/{kind}/{id}/retry", "retry a failing or failed resource now, or run a finished one again", s.jsonHandler(s.retryResource), permOperate},
		{"POST", "/v1/resources/{kind}/{id}/pause", "stop a resource, and keep its spec and state; If-Match", s.pauseHandler(true), permOperate | permPut},
		{"POST", "/v1/resources/{kind}/{id}/resume", "run a paused resource again; If-Match", s.pauseHandler(false), permOperate | permPut},
		{"GET", tokenPath, "the current access token of a resource's login, and its expiry", s.serveToken, permToken},
		{"GET", "/v1/events/{topic}", "the last events of a topic, or those after a position; ?after= ?limit=", s.eventsHandler(), permRead},
		{"POST", "/v1/events/{topic}", "publish an event, or a batch of CloudEvents; responds once etcd has stored it", s.limitHandler(maxPublishing, "publish requests", s.servePublish), permPublish},
		{"GET", "/v1/resources/{kind}/{id}/explain", "explain a resource's placement, node by node", s.loopHandler(s.explainPlacement), permRead},
		{"POST", "/v1/nodes/{node}/cordon", "stop assigning resources to a node; it keeps those that it holds", s.loopHandler(s.cordonNode), permOperate},
		{"POST", "/v1/nodes/{node}/drain", "move all resources off a node, or preview where they would go", s.loopHandler(s.drainNode), permOperate},
		{"POST", "/v1/nodes/{node}/uncordon", "end a node's cordon or drain", s.loopHandler(s.uncordonNode), permOperate},
		{"GET", "/v1/locks", "the locks that are held, each with its holder and waiters, and the schedules", s.loopHandler(s.listLocks), permRead},
	}
	routes = slices.Concat(routes, s.scheduleRoutes(), s.activityRoutes())
	if s.Dev {
		routes = append(routes, route{"POST", "/v1/nodes/{node}/kill", "kill a node's worker, to try out failover", s.killWorker, permOperate})
	}
	if s.Send != nil {
		routes = append(routes, route{
			"POST", "/v1/resources/{kind}/{id}/send", "send the body as a message on a websocket; responds once it is written to the connection", s.limitHandler(maxSending, "send requests", s.serveSend), permOperate,
		})
	}
	for _, r := range s.ExtraRoutes {
		method, needs := http.MethodGet, permRead
		if r.Posts {
			method, needs = http.MethodPost, permOperate
		}
		routes = append(routes, route{method, r.Path, r.Description, s.jsonHandler(r.Answer), needs})
	}
	return routes
}

// loopHandler returns a handler that calls handle with a loop slot and queryTimeout, and sends its result or error as
// JSON.
func (s *server) loopHandler(handle func(*http.Request) (any, error)) http.HandlerFunc {
	return s.queueHandler(s.loopSlots, queryTimeout, s.jsonHandler(handle))
}

// queueHandler returns a handler that waits for one of slots, and calls serve. timeout includes the wait.
func (s *server) queueHandler(slots chan struct{}, timeout time.Duration, serve http.HandlerFunc) http.HandlerFunc {
	return withTimeout(timeout, func(w http.ResponseWriter, r *http.Request) {
		if err := acquireSlot(r.Context(), slots); err != nil {
			s.writeError(w, err)
			return
		}
		defer func() { <-slots }()
		serve(w, r)
	})
}

// limitHandler returns a handler that calls serve for at most limit requests at a time, and responds with 429 to the
// others. name is what the error calls the requests.
func (s *server) limitHandler(limit int, name string, serve http.HandlerFunc) http.HandlerFunc {
	slots := make(chan struct{}, limit)
	return func(w http.ResponseWriter, r *http.Request) {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
			serve(w, r)
		default:
			s.writeError(w, httpError{http.StatusTooManyRequests, "too many concurrent " + name + "; try again in a second, or try another node"})
		}
	}
}

// withTimeout returns a handler that calls serve with a context that ends after timeout.
func withTimeout(timeout time.Duration, serve http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), timeout)
		defer cancel()
		serve(w, r.WithContext(ctx))
	}
}

// acquireLoopSlot waits until the loop may be queried. After success, the caller must call releaseLoopSlot.
func (s *server) acquireLoopSlot(ctx context.Context) error { return acquireSlot(ctx, s.loopSlots) }

// acquireSlot acquires the semaphore slots. It returns a 503 error if ctx ends first.
func acquireSlot(ctx context.Context, slots chan<- struct{}) error {
	select {
	case slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return httpError{http.StatusServiceUnavailable, "this node is busy with other requests; try again in a moment, or try another node"}
	}
}

func (s *server) releaseLoopSlot() { <-s.loopSlots }

// Route is an additional route that a program serves, such as one for a resource kind. Answer returns the value to send
// as JSON.
type Route struct {
	Path        string // a pattern of http.ServeMux
	Description string // shown in the route index
	Posts       bool   // the route uses POST and needs the permission operate, instead of GET and read
	Answer      func(*http.Request) (any, error)
}

// NewHTTPError returns an error that is sent to the client with the given HTTP status. text should include what to do.
func NewHTTPError(status int, text string) error { return httpError{status, text} }

// StatusOf returns the HTTP status of an error made by NewHTTPError, and whether err is one.
func StatusOf(err error) (status int, ok bool) {
	var p httpError
	ok = errors.As(err, &p)
	return p.status, ok
}

// Query parses the query of r. It returns a 400 error for a parameter that is repeated or not in allowed.
func Query(r *http.Request, allowed ...string) (url.Values, error) { return parseQuery(r, allowed...) }

// Key returns the key of the resource that the path of r names, or a 400 error.
func Key(r *http.Request) (cluster.Key, error) {
	key, err := control.ParseKey(r.PathValue("kind"), r.PathValue("id"))
	if err != nil {
		return key, badRequest("%v; to make an id of other text, URL-encode it and write = for each %%", err)
	}
	return key, nil
}

// jsonHandler returns a handler that sends the result of handle as JSON. It maps cluster.ErrNoResource to 404.
// writeTimeout begins when handle returns, so handle must limit its own waits.
func (s *server) jsonHandler(handle func(*http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		response := http.NewResponseController(w)
		_ = response.SetWriteDeadline(time.Time{}) // fails only if w has no deadlines
		value, err := handle(r)
		_ = response.SetWriteDeadline(time.Now().Add(writeTimeout))
		if errors.Is(err, cluster.ErrNoResource) {
			if key, keyErr := Key(r); keyErr == nil {
				err = s.resourceNotFound(key)
			}
		}
		if err != nil {
			s.writeError(w, err)
			return
		}
		s.writeJSON(w, http.StatusOK, value)
	}
}

// openAPIDocument describes every route that a node can have. TestOpenAPI (test/integration) compares it with a node.
// TestDocsOpenAPI (kinds) generates the schemas from AnySpec to the end.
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

// staleHeader is set on every response of a node whose view is stale. Its value is when etcd last responded.
const staleHeader = "Drm-Stale-Since"

// staleness returns why the node's view is out of date, or nil if it is fresh. A server without Stats has no view.
func (s *server) staleness() *cluster.Stale {
	if s.Cluster.Stats == nil {
		return nil
	}
	return s.Cluster.Stats().Stale
}

// markStale adds staleHeader to the responses of next while the view is stale.
func (s *server) markStale(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if stale := s.staleness(); stale != nil {
			w.Header().Set(staleHeader, stale.Since.Format(time.RFC3339))
		}
		next.ServeHTTP(w, r)
	})
}
