package provider

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
)

// Spec is a resource's spec, or a part of one.
type Spec = map[string]any

// NoticeTopic is the topic of the accounts' notices.
const NoticeTopic = "accounts"

// Site is where a Server listens.
type Site struct {
	Address string
	CAFile  string // empty without TLS
}

// URL returns the URL of a path, with the scheme "http" or "ws" or its form for TLS.
func (s Site) URL(scheme, path string) string {
	if s.CAFile != "" {
		scheme += "s"
	}
	return scheme + "://" + s.Address + path
}

// NewClient returns an HTTP client that trusts the site.
func (s Site) NewClient() (*http.Client, error) {
	text, err := os.ReadFile(s.CAFile)
	if err != nil {
		return nil, fmt.Errorf("trust the provider: %w", err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(text)
	return &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, MaxIdleConnsPerHost: 256}}, nil
}

// NewEndpoint returns the fields url and tls for a path.
func (s Site) NewEndpoint(scheme, path string) Spec {
	return Spec{"url": s.URL(scheme, path), "tls": Spec{"ca_file": s.CAFile}}
}

// NewAccount returns the spec of docs/accounts.md for a path, without connect_limit and sink. A new edition changes the
// token request, so that the account must log in again.
func (s Site) NewAccount(id, scheme, path string, edition int) Spec {
	spec := s.NewEndpoint(scheme, path)
	spec["notify"] = Spec{"topic": NoticeTopic}
	spec["auth"] = Spec{
		"type": "login", "url": s.URL("http", "/token"), "token": "data.access_token",
		"body":    fmt.Sprintf("grant_type=refresh_token&refresh_token=${secret:refresh}&client_id=app-%d&client_secret=${secret:client}", edition),
		"secrets": Spec{"refresh": id + ".0", "client": "mock-secret"},
	}
	return spec
}

// NewWebsocket is NewAccount for a websocket with a cursor.
func (s Site) NewWebsocket(id string, edition int) Spec {
	spec := s.NewAccount(id, "ws", "/ws/"+id+"?cursor=${resume.cursor ?? ''}", edition)
	spec["resume"] = Spec{"capture": Spec{"cursor": "data.seq"}, "max_age": "48h"}
	return spec
}
