package httpclient

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"

	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// Request describes a request for Fetch.
type Request struct {
	Method    string
	URL       string      // the target's headers and credentials are sent only to the target's origin
	Header    http.Header // overrides the target's headers
	Default   http.Header // overridden by Header and by the target's headers
	Body      []byte      // for a POST
	Redirects int         // maximum number of redirects to follow for a GET
	// Finite means that the request is a poll: the caller reads the whole body without pausing, and will ask again. So
	// an HTTP/2 server may send 4 MiB ahead instead of 256 KiB, and an HTTPS connection is kept (kept.go). If the server
	// closes a kept connection in place of a response, even a POST is repeated.
	Finite bool
	// FillHeader, if not nil, completes the headers for the URL to. Like credentials, it applies only to the target's origin.
	FillHeader func(h http.Header, to string) error
	// Fill, if not nil, completes a copy of a request to the target's origin once its token is known. It is called again
	// if the request is repeated with a new token.
	Fill func(r *Request, token tokens.Access) error
}

// Response is a response whose body has not been read yet.
type Response struct {
	Status int
	Header http.Header
	Body   io.ReadCloser // not decompressed; fails when the context of Fetch ends; must be closed
	URL    *url.URL      // the final URL, after redirects
	Conn   net.Conn      // on which it has arrived, only to be inspected; nil for a sample
	Window int64         // with HTTP/2, the bytes of Body that may arrive in memory while it is not read; otherwise 0
	Bare   bool          // the request was sent without the target's headers and credentials
}

// Fetch sends a request and returns when the response headers have arrived. Any error is an *Error.
//
// A redirect that the spec's network settings exclude is an error, and the guard checks every connection. After a
// redirect to another origin, the target's headers and credentials are no longer sent, even if a later redirect leads
// back. A cookie that a redirect sets is sent for the rest of the chain; see cookieChain.
//
// A redirect to the login page is an error. After that or a 401, Fetch starts over once if it may get a new token.
func (c *Client) Fetch(ctx context.Context, r Request) (*Response, error) {
	for isRepeat := false; ; isRepeat = true {
		ch, err := c.newChain(ctx, r)
		if err != nil {
			return nil, c.newError(r.URL, err, false)
		}
		resp, err := c.followRedirects(ctx, ch)
		if renew := c.judgeToken(ctx, ch.token, resp, err); !renew || isRepeat {
			return resp, err
		}
		if err == nil {
			_ = resp.Body.Close()
		}
	}
}

// judgeToken drops a token that the result of followRedirects speaks against, and reports whether the request is to be
// repeated with a new one. A first 401 usually means that the token has expired early, not that the credentials are
// wrong.
func (c *Client) judgeToken(ctx context.Context, token tokens.Access, resp *Response, err error) (renew bool) {
	if err != nil {
		return errors.As(err, new(loginPageError)) && token.Suspect(ctx)
	}
	if !resp.Bare {
		token.ReportStatus(ctx, resp.Status)
	}
	refused := !resp.Bare && resp.Status == http.StatusUnauthorized
	return !c.unauthorized.Swap(refused) && refused && c.target.Auth.NeedsToken()
}

// chain is the state of a request of Fetch while its redirects are followed.
type chain struct {
	request       Request
	first, origin *url.URL    // of the request, and of the target
	credentials   http.Header // with the target's headers; nil if the request is for another origin
	token         tokens.Access
	cookies       cookieChain
}

// newChain gets the credentials for r, and lets r.Fill complete it.
func (c *Client) newChain(ctx context.Context, r Request) (ch *chain, err error) {
	ch = &chain{request: r, cookies: cookieChain{hidden: c.hidden}}
	outline := c.target.Description.Outline()
	ch.origin, err = url.Parse(outline)
	if err != nil {
		return nil, err
	}
	ch.first, err = reparse(ch.origin, outline, r.URL)
	if err != nil || !SameOrigin(ch.first, ch.origin) {
		return ch, err
	}
	ch.credentials, ch.token, err = c.Authorize(ctx)
	if err != nil || r.Fill == nil {
		return ch, err
	}
	if err := r.Fill(&ch.request, ch.token); err != nil {
		return nil, err
	}
	ch.first, err = reparse(ch.first, r.URL, ch.request.URL)
	return ch, err
}

// reparse parses the URL to. u is the result for the URL from, which is usually the same.
func reparse(u *url.URL, from, to string) (*url.URL, error) {
	if to == from {
		return u, nil
	}
	return url.Parse(to)
}

// followRedirects sends the request of ch, and returns the first response that is not to be followed.
func (c *Client) followRedirects(ctx context.Context, ch *chain) (*Response, error) {
	r, auth, to, trusted := &ch.request, &c.target.Auth, ch.first, true
	for hops := 0; ; hops++ {
		trusted = trusted && SameOrigin(to, ch.origin)
		resp, err := c.fetchOnce(ctx, ch, to, trusted)
		if err != nil {
			return nil, err
		}
		if loginPage := auth.findLoginPage(ch.first, resp); loginPage != nil {
			_ = resp.Body.Close()
			return nil, c.newError(r.URL, loginPageError(c.target.Description.RedactURL(loginPage.String())), true)
		}
		next := resp.Header.Get("Location")
		if r.Method != http.MethodGet || r.Redirects == 0 || !isRedirect(resp.Status) || next == "" {
			return resp, nil
		}
		_ = resp.Body.Close()
		if hops == r.Redirects {
			return nil, c.newError(to.String(), fmt.Errorf("redirected more than %d times", r.Redirects), true)
		}
		ch.cookies.storeCookies(to, resp.Header)
		if to, err = c.resolveRedirect(to, next); err != nil {
			return nil, c.newError(resp.URL.String(), fmt.Errorf("follow redirect: %w", err), true)
		}
	}
}

// buildHeader returns the headers for the URL to. They include the target's headers and credentials only if trusted is
// true.
func (ch *chain) buildHeader(to *url.URL, trusted bool) (http.Header, error) {
	r, header := &ch.request, http.Header{}
	if trusted {
		maps.Copy(header, ch.credentials)
	}
	maps.Copy(header, r.Header)
	if trusted && r.FillHeader != nil {
		if err := r.FillHeader(header, to.String()); err != nil {
			return nil, err
		}
	}
	for name, values := range r.Default {
		if _, isSet := header[name]; !isSet {
			header[name] = values
		}
	}
	ch.cookies.addCookies(to, header)
	return header, nil
}

// fetchOnce sends the request of ch to the URL to, without following redirects. See chain.buildHeader for trusted.
func (c *Client) fetchOnce(ctx context.Context, ch *chain, to *url.URL, trusted bool) (*Response, error) {
	r := &ch.request
	header, err := ch.buildHeader(to, trusted)
	if err != nil {
		return nil, c.newError(to.String(), err, false)
	}
	var resp *http.Response
	var last *exchange
	send := request{method: r.Method, url: to.String(), header: header, body: r.Body, mode: modeStream}
	if r.Finite {
		send.mode = modeFetch
	}
	try := func() (int, http.Header, error) {
		if resp != nil {
			last.discard(resp)
		}
		next, x, err := c.send(ctx, &send)
		if err != nil {
			return 0, nil, err
		}
		resp, last = next, x
		return resp.StatusCode, resp.Header, nil
	}
	if trusted {
		err = c.withDigestAuth(&send, try)
	} else {
		_, _, err = try()
	}
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusSwitchingProtocols {
		last.discard(resp)
		return nil, c.newError(to.String(), errors.New("unexpected response 101 Switching Protocols"), true)
	}
	body := &cancelingBody{ReadCloser: resp.Body, exchange: last}
	result := &Response{Status: resp.StatusCode, Header: resp.Header, Body: body, URL: to, Conn: last.snapshot().conn, Bare: !trusted}
	switch {
	case resp.ProtoMajor != 2:
	case r.Finite:
		result.Window = fetchWindow
	default:
		result.Window = streamWindow
	}
	return result, nil
}

// cancelingBody is a response body whose Close also cancels the request.
type cancelingBody struct {
	io.ReadCloser
	exchange *exchange
	err      error // of the last Read; net/http reports a truncated body only once
}

// Read implements io.Reader, and retires an HTTP/2 connection on which the caller has given up waiting.
func (b *cancelingBody) Read(to []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}
	n, err := b.ReadCloser.Read(to)
	b.err = err
	b.exchange.retireIfInterrupted(err)
	return n, err
}

// Close implements io.Closer. It does not wait for the rest of the body.
func (b *cancelingBody) Close() error {
	b.exchange.end()
	return b.ReadCloser.Close()
}
