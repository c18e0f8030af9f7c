package server

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
)

// AccessOptions configure TLS and access control for a node's HTTP port. Each file is reloaded when it changes.
type AccessOptions struct {
	CertFile, KeyFile string // the port's certificate and key; if empty, the port uses plain HTTP
	ClientCAFile      string // CAs of client certificates and of other nodes' server certificates
	// RightsFile is the access file, with lines of the form NAME PERMISSIONS TOKEN. Without it, a client certificate
	// grants every permission but put. If ClientCAFile is empty too, every client has those permissions.
	RightsFile string
	ReadOnly   bool // reject all writes, regardless of permissions
	Log        *slog.Logger
}

// Access authenticates the clients of a node's HTTP port and determines their permissions. It is safe for concurrent
// use. A nil *Access grants every client every permission but put.
type Access struct {
	AccessOptions
	accessFile *certs.Reloader[accessList]  // nil without RightsFile
	certs      *certs.Reloader[*tls.Config] // nil for plain HTTP

	offline bool // set by DisableCalls
}

// OpenAccess validates o and loads the files that it names. Errors name the file and contain no secrets.
func OpenAccess(o AccessOptions) (*Access, error) {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	switch {
	case (o.CertFile == "") != (o.KeyFile == ""):
		return nil, errors.New("the HTTP port needs both a certificate and its key, or neither")
	case o.ClientCAFile != "" && o.CertFile == "":
		return nil, errors.New("client certificates need TLS: give the HTTP port a certificate and its key as well")
	}
	a := &Access{AccessOptions: o}
	var err error
	if o.CertFile != "" {
		files := []string{o.CertFile, o.KeyFile}
		if o.ClientCAFile != "" {
			files = append(files, o.ClientCAFile)
		}
		a.certs, err = certs.NewReloader(a.loadTLSConfig, files...)
		if err != nil {
			return nil, err
		}
	}
	if o.RightsFile != "" {
		a.accessFile, err = certs.NewReloader(a.loadAccessFile, o.RightsFile)
		if err != nil {
			return nil, fmt.Errorf("read the access file: %w", err)
		}
		if len(refresh(a.accessFile, a.Log)) == 0 {
			return nil, fmt.Errorf("the access file %s has no entries; write lines of NAME PERMISSIONS TOKEN, such as \"shop publish …\"", o.RightsFile)
		}
	}
	return a, nil
}

// refresh reloads r if its files have changed, logs the outcome, and returns the last good value.
func refresh[T any](r *certs.Reloader[T], log *slog.Logger) T {
	if changed, err := r.ReloadIfChanged(); err != nil {
		log.Error("reloading the files of the HTTP port failed; their previous content stays in use", "err", err)
	} else if changed {
		log.Info("files of the HTTP port have changed", "files", r.Files())
	}
	return r.Value()
}

// rewriteGrace is how long the access file may be empty before that revokes every token.
const rewriteGrace = 250 * time.Millisecond

// loadAccessFile reads the access file. It reads an empty file twice, because a rewrite in place begins by truncating
// it.
func (a *Access) loadAccessFile() (accessList, error) {
	if all, err := readAccessFile(a.RightsFile); err != nil || len(all) > 0 {
		return all, err
	}
	time.Sleep(rewriteGrace)
	return readAccessFile(a.RightsFile)
}

// loadTLSConfig builds the port's TLS configuration from the certificate, key and client CA files.
func (a *Access) loadTLSConfig() (*tls.Config, error) {
	pair, err := certs.LoadPair(a.CertFile, a.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("read certificate of the HTTP port: %w", err)
	}
	config := &tls.Config{
		Certificates: []tls.Certificate{pair},
		MinVersion:   tls.VersionTLS12,
		NextProtos:   []string{"http/1.1"},
		// A resumed session would still be accepted after its CA was removed.
		SessionTicketsDisabled: true,
	}
	if a.ClientCAFile != "" {
		// A client without a certificate may still send a token or call the health endpoints.
		config.ClientAuth = tls.VerifyClientCertIfGiven
		config.ClientCAs, err = readCAPool(a.ClientCAFile)
	}
	return config, err
}

// readCAPool returns a pool of the CA certificates in a file.
func readCAPool(path string) (*x509.CertPool, error) {
	pool := x509.NewCertPool()
	if err := certs.AddFile(pool, path); err != nil {
		return nil, fmt.Errorf("read CA certificates: %w", err)
	}
	return pool, nil
}

// Secure reports whether the port uses TLS.
func (a *Access) Secure() bool { return a != nil && a.certs != nil }

// Asks reports whether authentication is configured, by an access file or a client CA.
func (a *Access) Asks() bool { return a != nil && (a.accessFile != nil || a.ClientCAFile != "") }

// Describe records in n whether the node's port uses TLS, and whether the node has credentials for calling other nodes.
func (a *Access) Describe(n *cluster.Node) {
	if a.Secure() {
		n.Scheme = "https"
	}
	n.Identified = a != nil && (a.ClientCAFile != "" || a.nodeToken() != "")
}

// nodeToken returns the token with which nodes authenticate to each other, or "" if there is none.
func (a *Access) nodeToken() string {
	if a.accessFile == nil {
		return ""
	}
	for _, e := range refresh(a.accessFile, a.Log) {
		if e.name == nodesName && e.token != "" {
			return e.token
		}
	}
	return ""
}

// Warnings returns security warnings for a port that listens on the address at. A loopback address has none.
func (a *Access) Warnings(at net.Addr) []string {
	var all []string
	if tcp, ok := at.(*net.TCPAddr); ok && tcp.IP.IsLoopback() {
		return nil
	}
	switch {
	case !a.Asks() && a != nil && a.ReadOnly:
		all = append(all, "anyone who can reach this port may read all published events: see --access-file")
	case !a.Asks():
		all = append(all, "anyone who can reach this port may publish, send on websockets, replay and drop events: "+
			"see --access-file and --listen-client-ca, or --read-only; --metrics-listen gives Prometheus a separate port")
	case a.accessFile != nil && !a.Secure():
		all = append(all, "tokens are sent to this port in clear text: see --listen-cert and --listen-key")
	}
	if a.Asks() && a.nodeToken() == "" && a.ClientCAFile == "" {
		all = append(all, "this node has no credentials for other nodes, which may reject the messages that it forwards: give the --access-file of all nodes "+
			"the same line \"nodes operate TOKEN\"")
	}
	return all
}

// principal is the authenticated sender of a request.
type principal struct {
	name        string
	permissions permissions
}

var (
	errNoCredentials = errors.New("authentication required: send a token (Authorization: Bearer TOKEN) or a client certificate")
	errUnknownToken  = errors.New("unknown token; see the node's --access-file")
	errPlaintext     = errors.New("this port requires TLS: use https://")
)

// authenticate identifies the sender of r. A token takes precedence over a certificate, which clients often send
// automatically.
func (a *Access) authenticate(r *http.Request) (principal, error) {
	if !a.Asks() {
		return principal{anonymousName, permDefault}, nil
	}
	var known accessList
	if a.accessFile != nil {
		known = refresh(a.accessFile, a.Log)
	}
	if token := requestToken(r); token != "" {
		e, ok := known.findByToken(token)
		if !ok {
			return principal{name: anonymousName}, errUnknownToken
		}
		return principal{e.name, e.permissions}, nil
	}
	if a.hasTrustedCertificate(r) {
		names := certificateNames(r.TLS.PeerCertificates[0])
		if a.accessFile == nil {
			return principal{names[0], permDefault}, nil
		}
		if e, ok := known.findByName(names...); ok {
			return principal{e.name, e.permissions}, nil
		}
		return principal{name: names[0]}, nil
	}
	if e, ok := known.findByName(anonymousName); ok {
		return principal{anonymousName, e.permissions}, nil
	}
	return principal{name: anonymousName}, errNoCredentials
}

// hasTrustedCertificate reports whether a request has a verified client certificate. A connection can outlive its CA's
// entry in ClientCAFile, so that is checked again, unless a program's own server did the handshake.
func (a *Access) hasTrustedCertificate(r *http.Request) bool {
	return r.TLS != nil && slices.ContainsFunc(r.TLS.VerifiedChains, func(chain []*x509.Certificate) bool {
		if a.ClientCAFile == "" || r.Context().Value(connKey{}) == nil {
			return true
		}
		roots := refresh(a.certs, a.Log).ClientCAs
		_, err := chain[len(chain)-1].Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
		return err == nil
	})
}

// requestToken returns the bearer token of r, or else its Basic password, which is how browsers send a token.
func requestToken(r *http.Request) string {
	if scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		return strings.TrimSpace(token)
	}
	_, password, _ := r.BasicAuth()
	return password
}

// certificateNames returns the names in cert: the common name, the SANs, and last a name made from the serial number.
// The result is never empty.
func certificateNames(cert *x509.Certificate) []string {
	var names []string
	if cert.Subject.CommonName != "" {
		names = append(names, cert.Subject.CommonName)
	}
	names = append(names, cert.DNSNames...)
	names = append(names, cert.EmailAddresses...)
	for _, uri := range cert.URIs {
		names = append(names, uri.String())
	}
	return append(names, "certificate "+cert.SerialNumber.String())
}

// permissions is a bit set of what a client may do over HTTP.
type permissions uint8

const (
	permRead    permissions = 1 << iota // read the cluster's state and its topics
	permPublish                         // publish events
	permOperate                         // retry, send, replay, drop, test
	permPut                             // create, change and remove resources

	// permDefault applies without an access file. It lacks permPut, because a spec can send the node's secrets
	// anywhere.
	permDefault = permRead | permPublish | permOperate
	permNone    = permissions(0)
)

// permissionNames has the name of each permission, in bit order.
var permissionNames = []string{"read", "publish", "operate", "put"}

func (p permissions) String() string {
	var names []string
	for i, name := range permissionNames {
		if p&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, ",")
}

// parsePermissions parses a comma-separated list of permission names.
func parsePermissions(words string) (r permissions, err error) {
	for name := range strings.SplitSeq(words, ",") {
		i := slices.Index(permissionNames, name)
		if i < 0 { // the error omits the name, which may be a misplaced token
			return 0, errors.New("its second word must be a list of permissions: read, publish, operate and put, with commas and no spaces between them")
		}
		r |= 1 << i
	}
	return r, nil
}

// Names with a special meaning in the access file.
const (
	anonymousName = "anonymous" // clients without credentials
	nodesName     = "nodes"     // its token authenticates nodes to each other
)

// accessEntry is one line of the access file. Without a token, it applies to the client certificate with that name.
type accessEntry struct {
	name        string
	permissions permissions
	token       string
	digest      [sha256.Size]byte // SHA-256 of token
}

// minTokenLength is the minimum length of a token: 16 base64 characters are 96 bits.
const minTokenLength = 16

// placeholder matches a token that a shell, a template or a person should have replaced. Most forms must span the whole
// token, so that generated passwords with punctuation stay valid.
var placeholder = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(strings.Join([]string{
		`\$\{[\w.:/-]{3}.*\}|\$\{\w+\}|\$\([\w./ -]+\)|\{\{.*\}\}`,       // anywhere: ${X}, $(cmd), {{ x }}
		`\$[A-Z][A-Z_]{4}|%[A-Z][A-Z_]{3,}%|<([a-z_-]{5,}|[A-Z_-]{5,})>`, // anywhere: $TOKEN, %TOKEN%, <token>
		`^["']?(\$+(env:)?[A-Za-z_]\w*|\$+[{(].*[})]|\x60.*\x60|<.*>|[#%]?\{.*\}#?|\(\(.*\)\)|\[.*\]|%\(\w+\)s|%+[\w.-]+%+|@+[\w.-]+@+|__[A-Z0-9_]+__)["']?$`,
		`^["']?(ENC\[|op://|vault:|ref\+\w+://)`, // unresolved references of secret managers
		`(?i:(change|replace)[_-]?me|replace[_-]with|token[_-](goes[_-])?here)`,
	}, "|"))
})

// accessList is the parsed access file.
type accessList []accessEntry

// readAccessFile parses a file of lines such as "shop publish TOKEN". Lines that begin with # are comments.
func readAccessFile(path string) (accessList, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	clean, err := text.UTF8(raw)
	if err != nil {
		return nil, fmt.Errorf("%s %w", path, err)
	}
	var all accessList
	for n, line := range strings.Split(string(clean), "\n") {
		words := strings.Fields(line)
		if len(words) == 0 || words[0][0] == '#' {
			continue
		}
		e, err := parseAccessEntry(words)
		if err == nil && slices.ContainsFunc(all, func(o accessEntry) bool { return o.token == e.token && (e.token != "" || o.name == e.name) }) {
			err = errors.New("an earlier line has the same token, or the same name and no token either")
		}
		if err != nil {
			return nil, fmt.Errorf("%s, line %d: %w", path, n+1, err)
		}
		all = append(all, e)
	}
	return all, nil
}

// parseAccessEntry parses the words of one line. Errors quote none of them, because any word may be a token.
func parseAccessEntry(words []string) (e accessEntry, err error) {
	if len(words) > 2 && placeholder().MatchString(strings.Join(words[2:], " ")) {
		return e, errors.New("its token is an unfilled placeholder, and nothing is expanded in this file; write the token itself: openssl rand -base64 24 makes one")
	}
	if len(words) < 2 || len(words) > 3 {
		return e, fmt.Errorf("it has %d words; write NAME PERMISSIONS TOKEN, or NAME PERMISSIONS for a client certificate", len(words))
	}
	e.name = words[0]
	e.permissions, err = parsePermissions(words[1])
	if err != nil || len(words) == 2 {
		return e, err
	}
	if e.name == nodesName {
		e.permissions |= permRead // nodes query each other, and each knows the whole cluster anyway
	}
	e.token = words[2]
	e.digest = sha256.Sum256([]byte(e.token))
	switch {
	case e.name == anonymousName:
		return e, errors.New("the name anonymous takes no token; remove the token")
	case len(e.token) < minTokenLength:
		return e, fmt.Errorf("its token is shorter than %d characters; openssl rand -base64 24 makes one", minTokenLength)
	}
	return e, nil
}

// findByToken returns the entry with the given token. It compares in constant time.
func (l accessList) findByToken(token string) (found accessEntry, ok bool) {
	digest := sha256.Sum256([]byte(token))
	for _, e := range l {
		if subtle.ConstantTimeCompare(digest[:], e.digest[:]) == 1 && e.token != "" {
			found, ok = e, true
		}
	}
	return found, ok
}

// findByName returns the first entry without a token whose name is one of names.
func (l accessList) findByName(names ...string) (accessEntry, bool) {
	i := slices.IndexFunc(l, func(e accessEntry) bool { return e.token == "" && slices.Contains(names, e.name) })
	if i < 0 {
		return accessEntry{}, false
	}
	return l[i], true
}

// withAuthorization returns a handler that serves route only to authorized clients, and writes an audit log line for
// each write request.
func (s *server) withAuthorization(route route) http.HandlerFunc {
	if route.permission == permNone {
		return route.serve
	}
	return func(w http.ResponseWriter, r *http.Request) {
		r = withTLS(r)
		client, err := s.authorize(route, r)
		if route.method != http.MethodGet {
			recorder := &statusRecorder{ResponseWriter: w, status: http.StatusOK}
			defer s.logWrite(client, r, recorder)
			w = recorder
		}
		if err != nil {
			if status, _ := StatusOf(err); status == http.StatusUnauthorized {
				setAuthChallenge(w)
			}
			s.writeError(w, err)
			return
		}
		if route.method == http.MethodGet && s.Access.Asks() {
			s.serveUntilRevoked(route, client, w, r)
		} else {
			route.serve(w, r) // a write is short, and cancelling it would leave its outcome unknown
		}
	}
}

// reauthorizeInterval is how often the credentials of an open request are checked again.
const reauthorizeInterval = time.Second

// serveUntilRevoked serves a request, and cancels its context once the client is no longer authorized. This ends the
// stream of any route.
func (s *server) serveUntilRevoked(route route, client principal, w http.ResponseWriter, r *http.Request) {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	watcher.Go(func() {
		for times.Sleep(ctx, reauthorizeInterval) == nil {
			if _, err := s.authorize(route, r); err != nil {
				s.Log.Info("http request ended: access was revoked", "by", client.name, "path", r.URL.Path)
				cancel(err)
			}
		}
	})
	route.serve(w, r.Clone(ctx))
}

// setAuthChallenge sets the WWW-Authenticate headers, which make browsers prompt for a token.
func setAuthChallenge(w http.ResponseWriter) {
	w.Header().Add("WWW-Authenticate", "Bearer")
	w.Header().Add("WWW-Authenticate", `Basic realm="drm, with a token as the password"`)
}

// authorize identifies the sender of r, and returns a 401 or 403 error if the sender may not use route.
func (s *server) authorize(route route, r *http.Request) (principal, error) {
	client, err := s.Access.authenticate(r)
	if s.Access.Secure() && r.TLS == nil {
		client, err = principal{name: anonymousName}, errPlaintext
	}
	if err != nil && route.path == sendPath {
		if node, bare := s.isFromUnauthenticatedNode(r); bare {
			client, err = principal{node, permOperate}, nil
		}
	}
	switch {
	case s.Access != nil && s.Access.ReadOnly && route.method != http.MethodGet:
		return client, httpError{http.StatusForbidden, "this node accepts no writes over HTTP (--read-only)"}
	case route.permission == permPut && client.permissions&permPut == 0 && (s.Access == nil || s.Access.accessFile == nil):
		return client, httpError{http.StatusForbidden, "changing resources needs the permission put, which only an access file grants; " +
			"give this node an --access-file with a line such as \"backend read,put TOKEN\""}
	case err != nil, client.permissions&route.permission == 0 && client.name == anonymousName:
		return client, httpError{http.StatusUnauthorized, cmp.Or(err, errNoCredentials).Error()}
	case client.permissions&route.permission == 0:
		return client, httpError{http.StatusForbidden, fmt.Sprintf("%s lacks the permission %s; see this node's --access-file", client.name, route.permission)}
	}
	return client, nil
}

// logWrite writes the audit log line of a write request. For a forwarded message, the forwarding node's log names the
// original sender.
func (s *server) logWrite(client principal, r *http.Request, w *statusRecorder) {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		host = r.RemoteAddr
	}
	attrs := []any{"by", client.name, "from", host, "path", r.URL.Path, "status", w.status, "method", r.Method}
	if tag := w.Header().Get("ETag"); tag != "" {
		attrs = append(attrs, "spec_revision", strings.Trim(tag, `"`))
	}
	if node := r.Header.Get(forwardedByHeader); node != "" {
		attrs = append(attrs, "through", node)
	}
	s.Log.Info("http write", attrs...)
}

// statusRecorder records the status code of a response.
type statusRecorder struct {
	http.ResponseWriter
	status int
}

// WriteHeader implements http.ResponseWriter.
func (w *statusRecorder) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (w *statusRecorder) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// isFromUnauthenticatedNode reports whether r was forwarded by a live node that has no credentials, because it runs an
// older version or is not configured yet. Any client can send through such a node anyway, so trusting requests from its
// address grants nothing new. This keeps sending available during a rolling upgrade.
func (s *server) isFromUnauthenticatedNode(r *http.Request) (id string, ok bool) {
	if id = r.Header.Get(forwardedByHeader); id == "" {
		return "", false
	}
	ctx, cancel := context.WithTimeout(r.Context(), time.Second)
	defer cancel()
	info, err := s.fetchClusterInfo(ctx)
	if err != nil {
		return "", false
	}
	var self, from *cluster.NodeInfo
	for i := range info.Nodes {
		switch n := &info.Nodes[i]; {
		case n.ID == info.Self && control.IsLive(*n):
			self = n
		case n.ID == id && control.IsLive(*n):
			from = n
		}
	}
	return "node " + id, self != nil && from != nil && !from.Identified && isNodeAddress(ctx, r.RemoteAddr, from, self)
}

// isNodeAddress reports whether remote is an address of the node from. A loopback address counts only if from and self
// run on the same machine, in the same PID namespace.
func isNodeAddress(ctx context.Context, remote string, from, self *cluster.NodeInfo) bool {
	at, err := netip.ParseAddrPort(remote)
	if err != nil {
		return false
	}
	addr := at.Addr().Unmap()
	if addr.IsLoopback() && (from.Life.Boot == "" || from.Life.Boot != self.Life.Boot || from.Life.PIDNS != self.Life.PIDNS) {
		return false
	}
	host, _, err := net.SplitHostPort(from.Address)
	if err != nil {
		return false
	}
	known, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // after an error there is no address to match
	for _, k := range known {
		if k.Unmap().WithZone("") == addr.WithZone("") {
			return true
		}
	}
	return false
}
