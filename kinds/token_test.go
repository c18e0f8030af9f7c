package kinds_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/wait"
)

// askToken returns the status and the body of the response to a request for a token, once the resource runs.
func (p *provider) askToken(resource string) (got string) {
	wait.Until(p, resource+" runs", func() bool {
		request, answer := httptest.NewRequest("GET", "http://localhost/v1/resources/"+resource+"/token", nil), httptest.NewRecorder()
		request.Header.Set("Authorization", "Bearer "+backendToken)
		p.node.Handler().ServeHTTP(answer, request)
		if caching := answer.Header().Get("Cache-Control"); caching != "no-store" {
			p.Errorf("%s: got Cache-Control %q, want no-store", resource, caching)
		}
		got = fmt.Sprint(answer.Code, " ", answer.Body)
		return answer.Code != http.StatusNotFound && answer.Code != http.StatusServiceUnavailable
	})
	return got
}

// findAuth returns the member auth of the manual's account, with the refresh token of another account.
func (p *provider) findAuth(account string) string {
	var spec struct{ Auth json.RawMessage }
	if err := json.Unmarshal([]byte(strings.Replace(p.blocks[0], "REFRESH_TOKEN", account+"/0", 1)), &spec); err != nil {
		p.Fatal(err)
	}
	return `"auth": ` + string(spec.Auth)
}

// Each kind returns the token of its own login, although none of these resources can connect. 50 clients and the
// resource itself cause one refresh.
func TestBackendGetsTheAccountsToken(t *testing.T) {
	p := startProvider(t, 3600)
	url := fmt.Sprintf(`"url": "%s/missing"`, p.url)
	sink := func(account string) string {
		return `"sink": {"type": "http", ` + url + `, ` + p.findAuth(account) + `}`
	}
	from := func(account string) string {
		return `"url_from": {` + url + `, "extract": "data.url", ` + p.findAuth(account) + `}`
	}
	finding := func(account, token string) string {
		return url + "," + strings.Replace(p.findAuth(account), "data.access_token", token, 1)
	}
	const static = `"auth": {"type": "bearer", "token": "static-secret"}`
	for resource, c := range map[string]struct{ spec, status, want string }{
		"websocket/a": {url + "," + p.findAuth("a") + "," + sink("a-sink"), "200", `"a/access-1"`},
		"websocket/b": {from("b") + "," + static, "200", `"b/access-1"`},
		"websocket/c": {from("c-url") + "," + p.findAuth("c"), "200", `"c/access-1"`},
		"http_poll/d": {url + "," + p.findAuth("d") + "," + sink("d-sink"), "200", `"d/access-1"`},
		"webhook/e":   {url + `, "topics": ["orders"],` + p.findAuth("e"), "200", `"e/access-1"`},
		"source/f":    {url + `, "kind": "websocket", "prefix": "f-",` + p.findAuth("f"), "200", `"f/access-1"`},
		"websocket/g": {url + "," + sink("g-sink"), "422", "has no login"},
		"http_poll/h": {url + "," + static + "," + sink("h-sink"), "422", "has no login"},
		"http_poll/i": {finding("i", "data.refresh_token"), "422", "contains a refresh token"},
		"http_poll/j": {finding("j", "toJSON(data)"), "422", "contains a refresh token"},
		"http_poll/k": {finding("k", "'sent k/0'"), "422", "contains a refresh token"},
		"http_poll/l": {finding("l", "'id=1; refreshToken=other'"), "422", "contains a refresh token"},
		"http_poll/m": {url + "," + p.findAuth("revoked"), "502", "invalid_grant"},
	} {
		p.change(func() { p.refusals["revoked"] = `{"error": "invalid_grant"}` })
		kind, id, _ := strings.Cut(resource, "/")
		p.putSpec(kind, id, "{"+c.spec+"}")
		var clients sync.WaitGroup
		for range 50 {
			clients.Go(func() {
				got := p.askToken(resource)
				if !strings.HasPrefix(got, c.status) || !strings.Contains(got, c.want) || strings.Contains(got, "expires_at") != (c.status == "200") {
					t.Errorf("%s: got %s, want %s and %s", resource, got, c.status, c.want)
				}
			})
		}
		clients.Wait()
	}
}
