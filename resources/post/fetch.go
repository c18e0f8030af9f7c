package post

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"

	"github.com/drm-cluster/drm/resources"
)

// Request is what Fetch asks for.
type Request struct {
	Method    string
	URL       string      // of another origin than the target's: gets neither the target's headers nor its credentials
	Header    http.Header // beside the target's, over which these win
	Default   http.Header // where neither has any
	Body      []byte      // of a POST
	Redirects int         // how many of a GET are followed
}

// Response is an answer whose body is still to come.
type Response struct {
	Status int
	Header http.Header
	Body   io.ReadCloser // as it is sent, compressed or not; ends with the context of Fetch. To be closed
	URL    *url.URL      // that answered, after redirects
	Bare   bool          // it was asked without the target's headers and credentials
}

// Fetch makes one request, and returns the answer when its status is known, or an *Error. A redirect that the network
// settings of the spec exclude is an error; each connection is judged by the guard, as any. Once a redirect has led to
// another origin nothing of the target's headers and credentials is sent any more, wherever further ones lead.
func (p *Poster) Fetch(ctx context.Context, r Request) (*Response, error) {
	to, err := url.Parse(r.URL)
	if err != nil {
		return nil, p.failed(r.URL, err, false)
	}
	home, err := url.Parse(p.target.URL)
	if err != nil {
		return nil, p.failed(p.target.URL, err, false)
	}
	trusted := true
	for hops := 0; ; hops++ {
		trusted = trusted && SameOrigin(to, home)
		resp, err := p.fetch(ctx, r, to, trusted)
		if err == nil && trusted && p.shouldRenewToken(resp.Status) {
			_ = resp.Body.Close()
			resp, err = p.fetch(ctx, r, to, trusted)
			p.unauthorized.Store(err != nil || resp.Status == http.StatusUnauthorized)
		}
		if err != nil {
			return nil, err
		}
		next := resp.Header.Get("Location")
		if r.Method != http.MethodGet || r.Redirects == 0 || !redirects(resp.Status) || next == "" {
			return resp, nil
		}
		_ = resp.Body.Close()
		if hops == r.Redirects {
			return nil, p.failed(to.String(), fmt.Errorf("it was redirected more than %d times", r.Redirects), true)
		}
		if to, err = p.follow(to, next); err != nil {
			return nil, p.failed(resp.URL.String(), fmt.Errorf("follow redirect: %w", err), true)
		}
	}
}

// shouldRenewToken records a status, and reports whether the request is to be repeated with a new token. A first 401
// usually means that the token has expired early, not that the credentials are wrong.
func (p *Poster) shouldRenewToken(status int) bool {
	refused := status == http.StatusUnauthorized
	return !p.unauthorized.Swap(refused) && refused && p.target.Auth.needsToken()
}

// fetch makes one request of a Fetch.
func (p *Poster) fetch(ctx context.Context, r Request, to *url.URL, trusted bool) (*Response, error) {
	header, more := http.Header{}, r.Header
	if trusted {
		var err error
		if more, err = p.header(ctx, r.Header); err != nil {
			return nil, p.failed(to.String(), err, false)
		}
	}
	maps.Copy(header, r.Default)
	maps.Copy(header, more)
	var resp *http.Response
	var stop context.CancelFunc
	send := request{method: r.Method, url: to.String(), header: header, body: r.Body, mode: modeFetch}
	try := func() (int, http.Header, error) {
		if resp != nil {
			_ = resp.Body.Close()
			stop()
		}
		next, x, err := p.send(ctx, &send)
		if err != nil {
			return 0, nil, err
		}
		resp, stop = next, x.end
		return resp.StatusCode, resp.Header, nil
	}
	var err error
	if trusted {
		err = p.prove(&send, try)
	} else {
		_, _, err = try()
	}
	if err != nil {
		return nil, err
	}
	if trusted {
		p.Answered(ctx, header, resp.StatusCode)
	}
	if resp.StatusCode == http.StatusSwitchingProtocols {
		_ = resp.Body.Close()
		stop()
		return nil, p.failed(to.String(), errors.New("it answered 101 Switching Protocols, which nobody asked for"), true)
	}
	return &Response{Status: resp.StatusCode, Header: resp.Header, Body: &stream{resp.Body, stop}, URL: to, Bare: !trusted}, nil
}

// stream is a body that ends the request with it.
type stream struct {
	io.ReadCloser
	stop context.CancelFunc
}

// Close implements io.Closer. What has not come yet is not waited for.
func (s *stream) Close() error {
	s.stop()
	return s.ReadCloser.Close()
}

func redirects(status int) bool {
	switch status {
	case http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther, http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		return true
	}
	return false
}

// follow returns where a redirect leads, if the spec may go there.
func (p *Poster) follow(from *url.URL, location string) (*url.URL, error) {
	to, err := from.Parse(location)
	if err != nil {
		return nil, errors.New("its Location is malformed")
	}
	to.Fragment, to.RawFragment = "", ""
	if from.Scheme == "https" && to.Scheme == "http" && !p.network.AllowHTTP {
		return nil, errors.New("its Location is not https; if all on the way may read it, set network.allow_http to true")
	}
	var wrong *resources.SpecError
	if err := p.network.CheckURL("its Location", to.String()); errors.As(err, &wrong) {
		return nil, fmt.Errorf("%s %s", wrong.Field, wrong.Problem)
	}
	return to, nil
}

// SameOrigin tells whether two URLs have scheme, host and port in common (RFC 6454).
func SameOrigin(a, b *url.URL) bool {
	return a.Scheme == b.Scheme && a.Hostname() == b.Hostname() && port(a) == port(b)
}

func port(u *url.URL) string {
	if p := u.Port(); p != "" {
		return p
	}
	return map[string]string{"http": "80", "https": "443"}[u.Scheme]
}
