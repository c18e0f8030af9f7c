package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/test/certtest"
)

func TestRevocationEndsStreams(t *testing.T) {
	const line = "former read " + readToken + "\n"
	for _, c := range []struct {
		name, token, before, after string
		ends                       bool
	}{
		{"token removed", readToken, line + "other read", "other read", true},
		{"last token removed", readToken, line, "", true},
		{"last token commented out", readToken, line, "# " + line, true},
		{"permission lost", readToken, line, "former publish " + readToken, true},
		{"certificate line removed", "", line + "billing read", line, true},
		{"other line removed", readToken, line + "other read", line, false},
		{"invalid file", readToken, line, "former", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			path := file(t, filepath.Join(t.TempDir(), "access"), c.before)
			access, err := OpenAccess(AccessOptions{RightsFile: path})
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			request := httptest.NewRequestWithContext(ctx, "GET", "/", nil)
			request.Header.Set("Authorization", "Bearer "+c.token)
			chain := []*x509.Certificate{{DNSNames: []string{"billing"}}}
			request.TLS = &tls.ConnectionState{PeerCertificates: chain, VerifiedChains: [][]*x509.Certificate{chain}}
			stream := func(_ http.ResponseWriter, r *http.Request) {
				time.Sleep(2500 * time.Millisecond)
				file(t, path, c.after)
				<-r.Context().Done()
			}
			s, answer := newServer(Options{Access: access, Control: control.New(control.Config{})}), httptest.NewRecorder()
			s.admitted(route{method: "GET", serve: stream, needs: toRead})(answer, request)
			if ended := ctx.Err() == nil; ended != c.ends || answer.Code != 200 {
				t.Errorf("%s: status %d, the stream ended: %t", c.name, answer.Code, ended)
			}
		})
	}
}

func TestRemovedCAIsRefusedOnOpenConnections(t *testing.T) {
	ca, other := certtest.New(t, t.TempDir()), certtest.New(t, t.TempDir())
	ca.Leaf("node")
	g := guard(t, "a", AccessOptions{CertFile: ca.Cert("node"), KeyFile: ca.Key("node"), ClientCAFile: ca.Cert("ca")})
	caller := &http.Client{Transport: &http.Transport{TLSClientConfig: client(t, ca, "node")}}
	defer caller.CloseIdleConnections()
	status := func() int {
		answer, err := caller.Head(g.url + "/v1/cluster")
		if err != nil {
			t.Fatal(err)
		}
		answer.Body.Close()
		return answer.StatusCode
	}
	before := status()
	if err := os.Rename(other.Cert("ca"), ca.Cert("ca")); err != nil {
		t.Fatal(err)
	}
	if after := status(); before != 200 || after != 401 {
		t.Errorf("%d with the CA, %d without", before, after)
	}
}

func TestPlaceholdersAreRefused(t *testing.T) {
	for _, form := range []string{
		"${#}", "${#:-default}", "$#", "$$#", `"$#"`, "$env:#", "prod-${#}", "prod-$#", "{{#}}", "{{ .Values.# | quote }}", "${{ secrets.# }}",
		"<#>", "<your # here>", "<%= # %>", "%#%", "$(#)", "$(cat /run/#)", "`cat #`", "{#}", "%{#}", "%(#)s", "((#))", "[[#]]", "@#@", "__#__",
		"ENC[AES256_GCM,data:#]", "op://vault/#", "CHANGE_ME_#", "your-oncall-token-here", "$oncall_drm_token_1",
	} {
		token := strings.ReplaceAll(form, "#", "ONCALL_DRM_TOKEN")
		if _, err := readEntry(strings.Fields("oncall read " + token)); err == nil || !strings.Contains(err.Error(), "placeholder") {
			t.Errorf("%s: %v", token, err)
		}
	}
	for _, token := range []string{"QWxsIGhhaWwgdGh+/GhvbGRlci4=", "__xsIGhhaWwgdGh-_GhvbGRl__", "k9$Lm%2x<Q>v{7}@p&Zr%", "$2b$12$R9h/cIPz0gi.URNNX3kh2O"} {
		if _, err := readEntry([]string{"oncall", "read", token}); err != nil {
			t.Errorf("%s: %v", token, err)
		}
	}
}
