package server

import (
	"crypto/x509"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/certs"
)

// AccessOptions configure TLS and access control for a node's HTTP port. Each file is reloaded when it changes.
type AccessOptions struct {
	CertFile, KeyFile string // the port's certificate and key; if empty, the port uses plain HTTP
	ClientCAFile      string // CAs of client certificates and of other nodes' server certificates
	NodeCAFile        string // further CAs of other nodes' server certificates
	// RightsFile is the access file, with lines of the form NAME PERMISSIONS TOKEN. Without it, a client certificate
	// grants every permission but put and token. If ClientCAFile is empty too, local clients have those permissions.
	RightsFile string
	Delegated  bool // the program authenticates the clients, so all count as local
	ReadOnly   bool // reject all writes, regardless of permissions
	Log        *slog.Logger
}

// Access authenticates the clients of a node's HTTP port and determines their permissions. It is safe for concurrent
// use. A nil *Access grants local clients every permission but put and token.
type Access struct {
	AccessOptions
	accessFile *accessFile               // nil without RightsFile
	certs      *certs.Reloader[*portTLS] // nil for plain HTTP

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
		files := []string{o.CertFile, o.KeyFile, issuerFile(o.CertFile), o.ClientCAFile, o.NodeCAFile}
		a.certs, err = certs.NewReloader(a.loadPortTLS, slices.DeleteFunc(files, func(path string) bool { return path == "" })...)
		if err != nil {
			return nil, err
		}
	}
	if o.RightsFile != "" {
		a.accessFile, err = openAccessFile(o.RightsFile, o.Log)
		if err != nil {
			return nil, err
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

// Secure reports whether the port uses TLS.
func (a *Access) Secure() bool { return a != nil && a.certs != nil }

// RequiresAuthentication reports whether authentication is configured, by an access file or a client CA.
func (a *Access) RequiresAuthentication() bool {
	return a != nil && (a.accessFile != nil || a.ClientCAFile != "")
}

// The values of cluster.Node.Access.
const (
	accessRestricted = "restricted"
	accessReadOnly   = "read_only"
)

// Describe records in n whether the node's port uses TLS, whom it admits, and whether the node has credentials for
// calling other nodes.
func (a *Access) Describe(n *cluster.Node) {
	if a.Secure() {
		n.Scheme = "https"
	}
	n.Identified = a != nil && (a.ClientCAFile != "" || a.nodeToken() != "")
	switch {
	case a.RequiresAuthentication():
		n.Access = accessRestricted
	case a != nil && a.ReadOnly:
		n.Access = accessReadOnly
	}
}

// CredentialsRemedy says how nodes get credentials for each other.
const CredentialsRemedy = `give every node an --access-file (in Go, Options.Access.File) with the same line "nodes operate TOKEN"`

// FindUnidentified returns the IDs of the nodes that can't forward requests, because another node requires credentials
// and they had none when they started.
func FindUnidentified(nodes []cluster.Node) (ids []string) {
	for _, n := range nodes {
		isRefusing := func(other cluster.Node) bool { return other.Access == accessRestricted && other.ID != n.ID }
		if !n.Identified && slices.ContainsFunc(nodes, isRefusing) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// nodeToken returns the token with which nodes authenticate to each other, or "" if there is none.
func (a *Access) nodeToken() string {
	for _, e := range a.accessFile.current().entries {
		if e.name == nodesName && e.token != "" {
			return e.token
		}
	}
	return ""
}

// Warnings returns security warnings for a port that listens on the address at.
func (a *Access) Warnings(at net.Addr) (all []string) {
	if !a.RequiresAuthentication() {
		return nil
	}
	if err := a.accessFile.current().err; err != nil {
		all = append(all, badAccessFile+": "+err.Error())
	}
	if isLocalAddr(at) {
		return all
	}
	if a.accessFile != nil && !a.Secure() {
		all = append(all, "tokens are sent to this port in clear text: see --listen-cert and --listen-key")
	}
	if a.nodeToken() == "" && a.ClientCAFile == "" {
		all = append(all, "this node has no credentials for other nodes, which may reject the messages that it forwards: "+CredentialsRemedy)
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
	errNotLocal      = httpError{http.StatusForbidden, "this node has no access control, so it serves only clients that call it on a loopback address; " +
		"give it an --access-file (in Go, Options.Access.File, or Options.Access.Delegated if the program authenticates its clients)"}
)

// authenticate identifies the sender of r. A token takes precedence over a certificate, which clients often send
// automatically.
func (a *Access) authenticate(r *http.Request) (principal, error) {
	if !a.RequiresAuthentication() {
		if !isLocal(r) && (a == nil || !a.Delegated) {
			return principal{name: anonymousName}, errNotLocal
		}
		return principal{anonymousName, permDefault}, nil
	}
	known := a.accessFile.current().entries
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

// isLocal reports whether both ends of the connection of r are on this machine. The client's address alone proves
// nothing: Istio's proxy passes remote clients on from 127.0.0.6, and middleware copies it from X-Forwarded-For.
func isLocal(r *http.Request) bool {
	to, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	from, _ := netip.ParseAddrPort(r.RemoteAddr)
	return isLocalAddr(to) && (from.Addr().IsLoopback() || to.Network() == "unix")
}

// isLocalAddr reports whether at is a loopback address or a Unix socket.
func isLocalAddr(at net.Addr) bool {
	tcp, isTCP := at.(*net.TCPAddr)
	_, isUnix := at.(*net.UnixAddr)
	return isUnix || isTCP && tcp.IP.IsLoopback()
}

// hasTrustedCertificate reports whether a request has a verified client certificate. A connection can outlive its CA's
// entry in ClientCAFile, so that is checked again, unless a program's own server did the handshake.
func (a *Access) hasTrustedCertificate(r *http.Request) bool {
	return r.TLS != nil && slices.ContainsFunc(r.TLS.VerifiedChains, func(chain []*x509.Certificate) bool {
		if a.ClientCAFile == "" || r.Context().Value(connKey{}) == nil {
			return true
		}
		roots := refresh(a.certs, a.Log).server.ClientCAs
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
	permToken                           // get the access tokens of resources

	// permDefault applies without an access file. It lacks permPut, because a spec can send the node's secrets
	// anywhere, and permToken, which acts for every account.
	permDefault = permRead | permPublish | permOperate
	permNone    = permissions(0)
)

// permissionNames has the name of each permission, in bit order.
var permissionNames = []string{"read", "publish", "operate", "put", "token"}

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
			return 0, errors.New("its second word must be a list of permissions: read, publish, operate, put and token, with commas and no spaces between them")
		}
		r |= 1 << i
	}
	return r, nil
}
