package websocket

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// maxResponseSize limits the body of a response to url_from, subscribe_http or keepalive_http, other than a snapshot.
const maxResponseSize = 64 << 10

// httpClients holds the clients for the HTTP requests that a spec makes around each connection.
type httpClients struct {
	auth      *httpclient.Client   // provides the handshake's credentials; nil without auth
	url       *httpclient.Client   // nil without url_from
	subscribe []*httpclient.Client // one for each entry of subscribe_http

	keepalive *httpclient.Client // nil if keepalive_http is absent or shares the client of url_from

	mu        sync.Mutex                           // guards used and tokensEnd, which pings write too
	used      map[*httpclient.Client]tokens.Access // the token of each client that a connection has last relied on
	tokensEnd time.Time                            // see takeTokensEnd

	urlResponse any    // the last response to url_from, for templates
	cookies     string // the cookies of that response, for the handshake
}

// lastURLResponse returns the last response to url_from, or nil. c may be nil.
func (c *httpClients) lastURLResponse() any {
	if c == nil {
		return nil
	}
	return c.urlResponse
}

// newHTTPClients returns the clients that s needs, or nil if it needs none.
func (r *Runner) newHTTPClients(s *spec, url placeholder.URL[sendEnv], cache *tokens.Cache) *httpClients {
	if s.URLFrom == nil && !hasAuth(&s.Auth) && len(s.Requests) == 0 && s.Keepalive == nil {
		r.env.HTTP.ShareToken(cache)
		return nil
	}
	c := &httpClients{used: map[*httpclient.Client]tokens.Access{}}
	open := func(e httpclient.Endpoint) *httpclient.Client {
		return r.env.HTTP.Open(&httpclient.Target{Endpoint: e}, s.Network, 0, cache)
	}
	if hasAuth(&s.Auth) {
		self := httpclient.Endpoint{Description: &placeholder.Request[sendEnv]{URL: url, Headers: s.Headers}, Auth: s.Auth, TLS: s.TLS}
		c.auth = open(self)
	}
	if s.URLFrom != nil {
		c.url = open(s.URLFrom.Endpoint)
	}
	for i := range s.Requests {
		c.subscribe = append(c.subscribe, open(s.Requests[i].Endpoint))
	}
	if k := s.Keepalive; k != nil && s.findCredentials(&k.httpCall) == &k.httpCall {
		c.keepalive = open(k.Endpoint)
	}
	r.env.HTTP.ShareToken(cache, c.auth, c.url)
	return c
}

// httpResult is a successful response to an httpCall.
type httpResult struct {
	body     []byte
	finalURL *url.URL
	cookies  []*http.Cookie
	token    tokens.Access // of the request
}

// callWhileConnecting is callHTTP for a request that is part of connecting. It records the request's token for
// discardTokens.
func (sock *socket) callWhileConnecting(field string, c *httpCall, client *httpclient.Client, values exprEnv) (httpResult, *failure) {
	result, cause := sock.callHTTP(sock.connector.Bind(sock.ctx), field, c, client, sock.newFiller(values, sock.httpClients.urlResponse))
	if cause == nil {
		sock.httpClients.recordToken(client, result.token)
	}
	return result, cause
}

// callHTTP makes the request that the given spec field describes, and returns its response. A status outside 2xx is a
// failure.
func (sock *socket) callHTTP(ctx context.Context, field string, c *httpCall, client *httpclient.Client, f filler) (httpResult, *failure) {
	action, timeout := "request "+field, limit.WithTimeout(ctx, time.Duration(c.Timeout), c.timeoutError(field))
	defer timeout.Cancel()
	var used tokens.Access
	resp, err := client.Fetch(timeout, httpclient.Request{Method: c.Method, URL: c.URL.Outline, Fill: func(r *httpclient.Request, token tokens.Access) error {
		used, f.Values.Token, f.Values.Time = token, token.Value, time.Now()
		return sock.fillRequest(r, c, f)
	}})
	if err != nil {
		return httpResult{}, dialFailure(fmt.Errorf("%s: %w", action, err))
	}
	defer resp.Body.Close()
	refusal := pipeline.Response{
		Status: resp.Status, Header: resp.Header, HasLogin: sock.spec.findCredentials(c).Auth.NeedsToken(), Rules: sock.spec.relinks,
	}
	if resp.Status < 200 || resp.Status > 299 {
		refusal.Body = httpx.ReadRefusal(resp.Body)
		cause := statusFailure(action, refusal)
		if c.isSnapshot && c.usesResume() {
			sock.applyInvalidWhen(cause, resp.Header, refusal.Body)
		}
		return httpResult{}, cause
	}
	maxSize, remedy := int64(maxResponseSize), "is it the right url?"
	if c.isSnapshot {
		maxSize, remedy = int64(sock.spec.MaxMessageSize), "raise max_message_size"
	}
	raw, err := io.ReadAll(io.LimitReader(resp.Body, maxSize+1))
	switch {
	case err != nil:
		return httpResult{}, dialFailure(fmt.Errorf("%s: %w", action, err))
	case int64(len(raw)) > maxSize:
		return httpResult{}, newFailure(pipeline.RetryMax, "%s: the response has more than %d bytes; %s", action, maxSize, remedy)
	case refusal.Rules.MatchResponse(resp.Status, resp.Header, raw):
		refusal.Body = raw
		return httpResult{}, statusFailure(action, refusal)
	}
	return httpResult{raw, resp.URL, (&http.Response{Header: resp.Header}).Cookies(), used}, nil
}

// timeoutError returns the error for the expired timeout of the request in the given spec field.
func (c *httpCall) timeoutError(field string) error {
	return fmt.Errorf("no response within %s (%s.timeout)", time.Duration(c.Timeout), field)
}

// fillRequest sets the URL, the headers and the body of r from the templates of c.
func (sock *socket) fillRequest(r *httpclient.Request, c *httpCall, f filler) error {
	f.Secrets = c.Secrets
	to, err := f.FillURL(c.URL)
	if err != nil {
		return err
	}
	if c.URL.Template.HasExpression() {
		sock.feed.Tokens.Secrets.AddFrom(c, to)
	}
	r.URL, r.Header = to, http.Header{"Accept": {"application/json"}}
	credentials := sock.spec.findCredentials(c)
	if len(c.Body) > 0 {
		f.Secrets = c.bodySecrets
		body, err := f.FillBody(c.Body, credentials.Headers.ContentType())
		if err != nil {
			return fmt.Errorf("body: %w", err)
		}
		r.Body = []byte(body)
		if strings.HasPrefix(body, "{") {
			r.Header.Set("Content-Type", "application/json")
		}
	}
	f.Secrets = credentials.Secrets
	r.FillHeader = func(h http.Header, to string) error {
		return f.FillHeaders(credentials.Headers, h, c.Method, to, r.Body)
	}
	return nil
}
