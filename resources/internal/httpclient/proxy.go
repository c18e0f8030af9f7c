package httpclient

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/resources/internal/httpx"
)

// sendPlain is send for an http URL behind a proxy. It asks the proxy to forward the request, as curl does.
//
// Some proxies allow only CONNECT. So until the proxy has forwarded a request to a server, a response that may be its
// refusal makes sendPlain try a tunnel, which is then used for all requests to that server. The refusal may also be the
// server's, so a request that must not be repeated tries the tunnel first. So does a message that the proxy might repeat.
func (p *Poster) sendPlain(ctx context.Context, r *request) (*http.Response, *exchange, error) {
	server := httpx.HostOf(r.url)
	tunneled, decided := p.pool.tunneled.Load(server)
	_, denied := p.pool.tunnelDenied.Load(server)
	prefersTunnel := !decided && r.once || !denied && r.mayBeRepeatedByProxy()
	if tunneled == true || prefersTunnel && p.switchToTunnel(ctx, server) == nil {
		return p.sendOn(ctx, p.pool, r)
	}
	mayTunnel := !decided && !r.once
	resp, x, err := p.forward(ctx, r)
	if err != nil {
		if failed, ok := errors.AsType[*Error](err); ok && failed.Sent && mayTunnel {
			_ = p.switchToTunnel(ctx, server) // for later requests, if the proxy refuses by closing the connection
		}
		return nil, nil, err
	}
	sent, err := readProxyError(resp)
	switch refused := mayBeProxyRefusal(resp); {
	case !refused && err == nil:
		p.pool.tunneled.LoadOrStore(server, false)
	case refused && mayTunnel && !sent:
		tunnelErr := p.switchToTunnel(ctx, server)
		if tunnelErr == nil {
			x.discard(resp)
			return p.sendOn(ctx, p.pool, r)
		}
		if err == nil && !isServerRefusal(resp.StatusCode, tunnelErr) {
			err = fmt.Errorf("status %d from network.proxy or the server; %w", resp.StatusCode, tunnelErr)
		}
	}
	if err != nil {
		x.discard(resp)
		return nil, nil, p.newError(r.url, err, sent && x.snapshot().sent)
	}
	return resp, x, nil
}

// mayBeRepeatedByProxy reports whether r is a message that a proxy may send again if the server closes the connection.
// RFC 9112, section 9.3.1, allows that for idempotent methods, and squid does it unless there is a body.
func (r *request) mayBeRepeatedByProxy() bool {
	return r.isMessage && len(r.body) == 0 && r.method != http.MethodPost && r.method != http.MethodPatch
}

// forward sends r to the proxy, with the proxy's credentials. It leaves r unchanged, so that they never enter a tunnel.
func (p *Poster) forward(ctx context.Context, r *request) (*http.Response, *exchange, error) {
	forwarded := *r
	forwarded.header = r.header.Clone()
	if forwarded.header["Cache-Control"] == nil { // a cached response would hide changes from a poll, or replace a delivery
		forwarded.header.Set("Cache-Control", "no-cache, no-store")
	}
	proxy, err := url.Parse(p.network.Proxy)
	if err == nil {
		err = httpx.SetProxyAuthorization(forwarded.header, proxy.User, p.network.ProxyPassword.Read)
	}
	if err != nil {
		return nil, nil, p.newError(r.url, fmt.Errorf("forward through network.proxy: %w", err), false)
	}
	return p.sendOn(ctx, p.forwarding, &forwarded)
}

// useAbsoluteForm makes net/http write all of u into the request line (RFC 9112, section 3.2.2). Unlike
// http.Transport.Proxy, it keeps the connections of each server apart, so that the egress guard sees every server.
func useAbsoluteForm(u *url.URL) {
	path, _, _ := strings.Cut(u.RequestURI(), "?")
	u.Opaque = "//" + httpx.ASCIIAddress(u.Host) + path
}

// switchToTunnel makes the requests to server use tunnels, if the proxy opens one now.
func (p *Poster) switchToTunnel(ctx context.Context, server string) error {
	conn, err := p.pool.egressGuard.Connect(ctx, p.network, "tcp", server)
	if status, ok := errors.AsType[httpx.ProxyStatusError](err); ok && slices.Contains(refusalStatuses, int(status)) {
		p.pool.tunnelDenied.Store(server, true)
	}
	if err != nil {
		return err
	}
	_ = conn.Close()
	p.pool.tunneled.Store(server, true)
	return nil
}

// squidErrorHeader names the error in a response that squid has made itself.
const squidErrorHeader = "X-Squid-Error"

// refusalStatuses are the statuses with which proxies refuse a method, such as CONNECT or all others.
var refusalStatuses = []int{http.StatusBadRequest, http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusNotImplemented}

// mayBeProxyRefusal reports whether resp may mean that the proxy does not forward requests. A proxy must add Via to the
// responses that it passes on (RFC 9110, section 7.6.3), but not all do.
func mayBeProxyRefusal(resp *http.Response) bool {
	return slices.Contains(refusalStatuses, resp.StatusCode) && (resp.Header.Get("Via") == "" || resp.Header.Get(squidErrorHeader) != "")
}

// isServerRefusal reports whether a status that may be the proxy's counts as the server's, after a tunnel has failed with
// tunnelErr. Callers need a server's 400 and 404, but a proxy that could not connect has forwarded nothing.
func isServerRefusal(status int, tunnelErr error) bool {
	tunnelStatus, _ := errors.AsType[httpx.ProxyStatusError](tunnelErr)
	return (status == http.StatusBadRequest || status == http.StatusNotFound) && tunnelStatus < http.StatusBadGateway
}

// readProxyError returns an error if the proxy has certainly made resp itself, and whether the server may have the
// request nevertheless. It omits the body, in which a proxy may repeat credentials.
func readProxyError(resp *http.Response) (sent bool, err error) {
	status := resp.StatusCode
	name, _, _ := strings.Cut(resp.Header.Get(squidErrorHeader), " ")
	switch {
	case status == http.StatusProxyAuthRequired:
	case name == "", status == http.StatusRequestEntityTooLarge: // a 413 rejects only this message, whoever sends it
		return false, nil
	case name == "ERR_CONNECT_FAIL", name == "ERR_DNS_FAIL", name == "ERR_CANNOT_FORWARD", name == "ERR_UNSUP_REQ":
	default:
		sent = status >= http.StatusInternalServerError || name == "ERR_TOO_BIG" // with a 403, the response was too big
	}
	return sent, fmt.Errorf("forward through network.proxy%s: %w", httpx.Said([]byte(name)), httpx.ProxyStatusError(status))
}
