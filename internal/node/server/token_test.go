package server

import (
	"context"
	"encoding/base64"
	"errors"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/certtest"
)

const (
	actorToken   = "t-token-of-the-actor"
	accountToken = "access-of-the-account"
	tokenLines   = accessLines + "actor token " + actorToken + "\nadmin read,publish,operate,put " + putToken + "\nrobot token\n"
	feedToken    = "/v1/resources/websocket/feed/token"
)

// findTestToken is Options.Token for a resource that is held. Its id names the outcome.
func findTestToken(ctx context.Context, id string) (control.Token, error) {
	switch id {
	case "feed":
		return control.Token{Value: accountToken, Expiry: time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)}, nil
	case "endless":
		return control.Token{Value: accountToken}, nil
	case "slow":
		<-ctx.Done()
		return control.Token{}, ctx.Err()
	}
	return control.Token{}, map[string]error{"plain": control.ErrNoLogin, "same": control.ErrRefreshToken, "revoked": errors.New("invalid_grant")}[id]
}

// Only the permission token yields a token, at the holder and through another node, and each attempt is audited.
func TestOnlyThePermissionTokenYieldsAToken(t *testing.T) {
	o := AccessOptions{RightsFile: replaceFile(t, filepath.Join(t.TempDir(), "access"), tokenLines+"anonymous read,operate")}
	a, b := startSecuredNode(t, "a", o), startSecuredNode(t, "b", o, "feed")
	a.addPeer(b, "feed")
	for _, c := range []struct {
		by, authorization, status string
	}{
		{"actor", "Bearer " + actorToken, "200"},
		{"actor", "Basic " + base64.StdEncoding.EncodeToString([]byte(":"+actorToken)), "403"},
		{"admin", "Bearer " + putToken, "403"},
		{"nodes", "Bearer " + nodesToken, "403"},
		{"anonymous", "Bearer wrong", "401"},
		{"anonymous", "", "401"},
	} {
		for _, to := range []struct {
			node      *securedNode
			forwarder string
		}{{a, ""}, {b, ""}, {b, "a"}} {
			before := to.node.log.String()
			status, body := to.node.request(t, nil, "GET", feedToken, "Authorization", c.authorization, forwardedByHeader, to.forwarder)
			if strings.Contains(body, accountToken) != (c.status == "200") {
				t.Errorf("%s at %s, in the name of node %q: got %d %s, want %s", c.by, to.node.id, to.forwarder, status, body, c.status)
			}
			want := `msg="http token" by=` + c.by + " from=127.0.0.1 path=" + feedToken + " status=" + c.status
			if got := strings.TrimPrefix(to.node.log.String(), before); strings.Count(got, want) != 1 {
				t.Errorf("%s logs %q, want one line with %q", to.node.id, got, want)
			}
		}
	}
	if log := a.log.String() + b.log.String(); strings.Contains(log, accountToken) || strings.Contains(log, "-token-of-") {
		t.Errorf("the log shows a token:\n%s", log)
	}
}

// The holder checks the client itself, so a node that admits more than the holder gains nothing. A certificate can't be
// passed on, and no default includes the permission.
func TestHolderDecidesWhoGetsAToken(t *testing.T) {
	dir := t.TempDir()
	ca := certtest.New(t, dir)
	ca.Leaf("node")
	ca.Leaf("robot")
	certificates := AccessOptions{CertFile: ca.Cert("node"), KeyFile: ca.Key("node"), ClientCAFile: ca.Cert("ca")}
	strict, lax := certificates, certificates
	strict.RightsFile = replaceFile(t, filepath.Join(dir, "strict"), tokenLines)
	lax.RightsFile = replaceFile(t, filepath.Join(dir, "lax"), strings.Replace(tokenLines, "prometheus read", "prometheus token", 1))
	a, b := startSecuredNode(t, "a", lax), startSecuredNode(t, "b", strict, "feed")
	a.addPeer(b, "feed")
	const byFile = "needs the permission token, which only an access file grants"
	for name, c := range map[string]struct {
		node        *securedNode
		cert, token string
		status      int
		want        string
	}{
		"a token, forwarded":       {a, "", actorToken, 200, accountToken},
		"a line that only a has":   {a, "", readToken, 503, "with this client's line"},
		"a certificate":            {b, "robot", "", 200, accountToken},
		"a certificate, forwarded": {a, "robot", "", 503, "passes on only a client's token"},
		"no access file":           {startSecuredNode(t, "c", certificates, "feed"), "robot", "", 403, byFile},
		"a local client":           {startSecuredNode(t, "d", AccessOptions{}, "feed"), "", "", 403, byFile},
		"a delegated client":       {startSecuredNode(t, "e", AccessOptions{Delegated: true}, "feed"), "", "", 403, byFile},
	} {
		status, body := c.node.request(t, clientTLSConfig(t, ca, c.cert), "GET", feedToken, "Authorization", "Bearer "+c.token)
		if status != c.status || !strings.Contains(body, c.want) {
			t.Errorf("%s: got %d %s, want %d and %q", name, status, body, c.status, c.want)
		}
	}
}

func TestTokenStatuses(t *testing.T) {
	o := AccessOptions{RightsFile: replaceFile(t, filepath.Join(t.TempDir(), "access"), tokenLines)}
	held := []string{"feed", "endless", "plain", "same", "revoked"}
	a, b := startSecuredNode(t, "a", o), startSecuredNode(t, "b", o, held...)
	for _, id := range append(held, "moved") {
		a.addPeer(b, id)
	}
	b.addPeer(a, "moved")
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, `{"error": "there is nothing at `+r.URL.Path+`; a resource is at /v1/resources/KIND/ID"}`, http.StatusNotFound)
	}))
	defer old.Close()
	a.add(cluster.ResourceInfo{Key: ws("old"), Holder: "c", Address: old.Listener.Addr().String()})
	a.add(cluster.ResourceInfo{Key: ws("pending")})
	a.add(cluster.ResourceInfo{Key: ws("paused"), Paused: true})
	for _, c := range []struct {
		resource string
		status   int
		want     string
	}{
		{"websocket/feed", 200, `{ "access_token": "` + accountToken + `", "expires_at": "2030-01-02T03:04:05Z" }`},
		{"websocket/endless", 200, `{ "access_token": "` + accountToken + `" }`},
		{"websocket/plain", 422, "has no login"},
		{"websocket/same", 422, "contains a refresh token"},
		{"websocket/revoked", 502, "invalid_grant"},
		{"websocket/moved", 409, "try again"},
		{"websocket/old", 503, "upgrade it"},
		{"websocket/pending", 503, "no node is running"},
		{"websocket/paused", 503, "it is paused"},
		{"websocket/none", 404, "no resource websocket/none"},
		{"redis/feed", 404, "only these kinds have a login"},
	} {
		status, body := a.request(t, nil, "GET", "/v1/resources/"+c.resource+"/token", "Authorization", "Bearer "+actorToken)
		if status != c.status || !strings.Contains(strings.Join(strings.Fields(body), " "), c.want) {
			t.Errorf("%s: got %d %s, want %d and %s", c.resource, status, body, c.status, c.want)
		}
	}
}

// The holder gives up before a forwarding node does, so that the client learns why.
func TestSlowRefreshIsReported(t *testing.T) {
	access, err := OpenAccess(AccessOptions{RightsFile: replaceFile(t, filepath.Join(t.TempDir(), "access"), tokenLines)})
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		handler := New(Options{
			Control: control.New(control.Config{}), Metrics: http.NotFoundHandler(), Access: access,
			Token: func(ctx context.Context, key cluster.Key) (control.Token, error) { return findTestToken(ctx, key.ID) },
		})
		request, answer, began := httptest.NewRequest("GET", "http://localhost/v1/resources/websocket/slow/token", nil), httptest.NewRecorder(), time.Now()
		request.Header.Set("Authorization", "Bearer "+actorToken)
		handler.ServeHTTP(answer, request)
		if answer.Code != 503 || answer.Header().Get("Retry-After") == "" || time.Since(began) >= forwardTimeout {
			t.Errorf("got %d %s after %s, want 503 with Retry-After before %s", answer.Code, answer.Body, time.Since(began), forwardTimeout)
		}
	})
}
