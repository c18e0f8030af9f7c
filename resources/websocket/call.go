package websocket

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// maxAnswer is how much of an answer is read.
const maxAnswer = 64 << 10

// callers make the requests by HTTP that a spec asks for with each connection.
type callers struct {
	auth *post.Poster   // knows the credentials of the handshake; nil: there are none
	url  *post.Poster   // of url_from; nil: there is none
	subs []*post.Poster // of subscribe_http

	keepalive *post.Poster                 // nil if keepalive_http is absent or shares the poster of url_from
	used      map[*post.Poster]http.Header // the credentials that each poster last opened a connection with
	renewed   bool                         // a token was renewed after a 401 since the last connection

	answer  any    // to url_from, for what is sent on the connection
	cookies string // that came with it, for the handshake
}

// urlAnswer is what url_from has answered last, nil if there is none.
func (c *callers) urlAnswer() any {
	if c == nil {
		return nil
	}
	return c.answer
}

func (r *Runner) newCallers(s *spec, url string, cache *tokens.Cache) *callers {
	if s.URLFrom == nil && s.Auth.Header() == "" && len(s.Requests) == 0 && s.Keepalive == nil {
		return nil
	}
	c := &callers{used: map[*post.Poster]http.Header{}}
	if s.Auth.Header() != "" {
		self := post.Endpoint{URL: url, Headers: s.Headers, Auth: s.Auth, TLS: s.TLS}
		c.auth = r.clients.Open(&post.Target{Endpoint: self}, s.Network, 0).UseTokens(cache)
	}
	if s.URLFrom != nil {
		c.url = r.clients.Open(&post.Target{Endpoint: s.URLFrom.Endpoint}, s.Network, 0).UseTokens(cache)
	}
	for i := range s.Requests {
		c.subs = append(c.subs, r.clients.Open(&post.Target{Endpoint: s.Requests[i].Endpoint}, s.Network, 0).UseTokens(cache))
	}
	if k := s.Keepalive; k != nil && (c.url == nil || len(k.Headers) > 0 || k.Auth.Header() != "" || k.TLS != resources.TLS{}) {
		c.keepalive = r.clients.Open(&post.Target{Endpoint: k.Endpoint}, s.Network, 0).UseTokens(cache)
	}
	return c
}

// answered is what came of a call.
type answered struct {
	body    []byte
	by      *url.URL
	cookies []*http.Cookie
}

// ask makes a request that is part of connecting, and records its credentials for discardTokens.
func (h *heldSocket) ask(field string, c *call, by *post.Poster, values terms) (answered, *ended) {
	said, why := h.callHTTP(h.ctx, field, c, by, sendTerms{terms: values, URLFrom: h.callers.answer})
	if why == nil && c.Auth.Header() != "" {
		ctx, cancel := resources.WithTimeout(h.ctx, time.Duration(c.Timeout), nil)
		defer cancel()
		h.callers.used[by], _ = by.Header(ctx) // the cached token; after an error there is none to discard
	}
	return said, why
}

// callHTTP makes the request that a field of the spec describes, and returns the answer.
func (h *heldSocket) callHTTP(ctx context.Context, field string, c *call, by *post.Poster, values sendTerms) (answered, *ended) {
	doing, timeout := "ask "+field, time.Duration(c.Timeout)
	ctx, cancel := resources.WithTimeout(ctx, timeout, fmt.Errorf("no answer within %s (%s.timeout)", timeout, field))
	defer cancel()
	resp, err := h.fetch(ctx, c, by, values)
	if err != nil {
		return answered{}, failedDial(fmt.Errorf("%s: %w", doing, err))
	}
	defer resp.Body.Close()
	if resp.Status < 200 || resp.Status > 299 {
		return answered{}, refusedDial(doing, resp.Status, resp.Header, resources.ReadRefusal(resp.Body))
	}
	raw, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer+1))
	switch {
	case err != nil:
		return answered{}, failedDial(fmt.Errorf("%s: %w", doing, err))
	case len(raw) > maxAnswer:
		return answered{}, rejected(paceMax, "%s: the answer has more than %d bytes; is it the right url?", doing, maxAnswer)
	}
	return answered{raw, resp.URL, (&http.Response{Header: resp.Header}).Cookies()}, nil
}

func (h *heldSocket) fetch(ctx context.Context, c *call, by *post.Poster, values sendTerms) (*post.Response, error) {
	to, err := fillURL(c.URL, c.urlTemplate, values, c.Secrets)
	if err != nil {
		return nil, err
	}
	request := post.Request{Method: c.Method, URL: to, Header: http.Header{"Accept": {"application/json"}}}
	if len(c.Body) > 0 {
		body, err := h.spec.fill(c.Body, values.terms, values.URLFrom)
		if err != nil {
			return nil, fmt.Errorf("body: %w", err)
		}
		request.Body = []byte(body)
		if strings.HasPrefix(body, "{") {
			request.Header.Set("Content-Type", "application/json")
		}
	}
	return by.Fetch(ctx, request)
}
