package server

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/certs"
)

// AccessOptions say who may do what on a node's HTTP port. All files are read again when they have changed.
type AccessOptions struct {
	CertFile, KeyFile string // the port's certificate and its key; none: it speaks plain HTTP
	ClientCAFile      string // authorities of client certificates, and of the other nodes' own
	// RightsFile has lines of NAME RIGHTS TOKEN. Without it whoever has a client certificate has every permission
	// but put, and without ClientCAFile too everybody has.
	RightsFile string
	ReadOnly   bool // nothing is written over HTTP, whoever asks
	Log        *slog.Logger
}

// Access decides who may do what on a node's HTTP port. It may be used concurrently; nil gives everybody every
// permission but put.
type Access struct {
	AccessOptions
	roster *certs.Reloader[roster]      // nil: there are no tokens
	certs  *certs.Reloader[*tls.Config] // nil: plain HTTP

	offline bool // set by DisableCalls
}

// OpenAccess reads the files. Errors name them, and hold nothing secret.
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
		if a.certs, err = certs.NewReloader(a.readCerts, files...); err != nil {
			return nil, err
		}
	}
	if o.RightsFile != "" {
		if a.roster, err = certs.NewReloader(a.loadRoster, o.RightsFile); err != nil {
			return nil, fmt.Errorf("read who may use the HTTP port: %w", err)
		}
		if len(refresh(a.roster, a.Log)) == 0 {
			return nil, fmt.Errorf("the access file %s names nobody; write lines of NAME RIGHTS TOKEN, such as \"shop publish …\"", o.RightsFile)
		}
	}
	return a, nil
}

// refresh reloads r if its files have changed, logs the outcome, and returns the last good value.
func refresh[T any](r *certs.Reloader[T], log *slog.Logger) T {
	if changed, err := r.ReloadIfChanged(); err != nil {
		log.Error("read files of the HTTP port again; what was in them before counts on", "err", err)
	} else if changed {
		log.Info("files of the HTTP port have changed", "files", r.Files())
	}
	return r.Value()
}

// rewriteGrace is how long the access file may be empty before that revokes every token.
const rewriteGrace = 250 * time.Millisecond

// loadRoster reads the access file. It reads an empty file twice, because a rewrite in place begins by truncating it.
func (a *Access) loadRoster() (roster, error) {
	if all, err := readRoster(a.RightsFile); err != nil || len(all) > 0 {
		return all, err
	}
	time.Sleep(rewriteGrace)
	return readRoster(a.RightsFile)
}

func (a *Access) readCerts() (*tls.Config, error) {
	pair, err := certs.Pair(a.CertFile, a.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("read certificate of the HTTP port: %w", err)
	}
	config := &tls.Config{
		Certificates: []tls.Certificate{pair},
		MinVersion:   tls.VersionTLS12,
		NextProtos:   []string{"http/1.1"},
		// A resumed session would still be let in after its authority was removed.
		SessionTicketsDisabled: true,
	}
	if a.ClientCAFile != "" {
		// Who has no certificate may show a token, or ask how the node is.
		config.ClientAuth = tls.VerifyClientCertIfGiven
		config.ClientCAs, err = readAuthorities(a.ClientCAFile)
	}
	return config, err
}

func readAuthorities(path string) (*x509.CertPool, error) {
	pool := x509.NewCertPool()
	if err := certs.Add(pool, path); err != nil {
		return nil, fmt.Errorf("read authorities: %w", err)
	}
	return pool, nil
}

// Secure tells whether the port speaks TLS.
func (a *Access) Secure() bool { return a != nil && a.certs != nil }

// Asks tells whether anybody has to show credentials.
func (a *Access) Asks() bool { return a != nil && (a.roster != nil || a.ClientCAFile != "") }

// Describe writes into a node's key whether its port speaks TLS, and whether the node has credentials to show to
// others.
func (a *Access) Describe(n *cluster.Node) {
	if a.Secure() {
		n.Scheme = "https"
	}
	n.Identified = a != nil && (a.ClientCAFile != "" || a.nodeToken() != "")
}

// nodeToken is the token that nodes show each other.
func (a *Access) nodeToken() string {
	if a.roster == nil {
		return ""
	}
	for _, e := range refresh(a.roster, a.Log) {
		if e.name == nodes && e.token != "" {
			return e.token
		}
	}
	return ""
}

// Warnings say what an operator may have overlooked about a port that listens at this address.
func (a *Access) Warnings(at net.Addr) []string {
	var all []string
	if tcp, ok := at.(*net.TCPAddr); ok && tcp.IP.IsLoopback() {
		return nil
	}
	switch {
	case !a.Asks() && a != nil && a.ReadOnly:
		all = append(all, "whoever reaches this port may read all that is published: see --access-file")
	case !a.Asks():
		all = append(all, "whoever reaches this port may publish, send on websockets, replay and drop events: "+
			"see --access-file and --listen-client-ca, or --read-only; --metrics-listen lets Prometheus in alone")
	case a.roster != nil && !a.Secure():
		all = append(all, "tokens come to this port in clear: see --listen-cert and --listen-key")
	}
	if a.Asks() && a.nodeToken() == "" && a.ClientCAFile == "" {
		all = append(all, "this node has nothing to show to others, which may not send what it passes on: give the --access-file of all nodes "+
			"the same line \"nodes operate TOKEN\"")
	}
	return all
}

// caller is who has sent a request.
type caller struct {
	name string
	may  rights
}

var (
	errUnknown = errors.New("say who you are: this node asks for a token (Authorization: Bearer TOKEN) or a client certificate")
	errToken   = errors.New("nobody has this token here; see the node's --access-file")
	errPlain   = errors.New("this port speaks TLS: call it with https://")
)

// who finds out who has sent a request. A token counts more than a certificate, which programs show without being
// asked.
func (a *Access) who(r *http.Request) (caller, error) {
	if !a.Asks() {
		return caller{anonymous, toDefault}, nil
	}
	var known roster
	if a.roster != nil {
		known = refresh(a.roster, a.Log)
	}
	if token := tokenOf(r); token != "" {
		e, ok := known.byToken(token)
		if !ok {
			return caller{name: anonymous}, errToken
		}
		return caller{e.name, e.may}, nil
	}
	if a.hasTrustedCertificate(r) {
		names := namesOf(r.TLS.PeerCertificates[0])
		if a.roster == nil {
			return caller{names[0], toDefault}, nil
		}
		if e, ok := known.byName(names...); ok {
			return caller{e.name, e.may}, nil
		}
		return caller{name: names[0]}, nil
	}
	if e, ok := known.byName(anonymous); ok {
		return caller{anonymous, e.may}, nil
	}
	return caller{name: anonymous}, errUnknown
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

// tokenOf returns the token that a request brings, in the way of programs or, as a password, in that of browsers.
func tokenOf(r *http.Request) string {
	if scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		return strings.TrimSpace(token)
	}
	_, password, _ := r.BasicAuth()
	return password
}

// namesOf returns the names that a certificate proves, its common name first. There is always one.
func namesOf(cert *x509.Certificate) []string {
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
