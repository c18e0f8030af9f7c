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

// sendPlain is send for an http URL behind a proxy. It asks the proxy to forward the request, as curl does. Only a
// message that the proxy might repeat goes through a tunnel, unless the proxy denies that before anything is sent.
func (c *Client) sendPlain(ctx context.Context, r *request) (*http.Response, *exchange, error) {
	server := httpx.HostOf(r.url)
	if _, denied := c.pool.tunnelDenied.Load(server); !denied && r.mayBeRepeatedByProxy() {
		resp, x, err := c.sendOn(ctx, c.pool, r)
		if status, ok := errors.AsType[httpx.ProxyStatusError](err); !ok || !slices.Contains(refusalStatuses, int(status)) {
			return resp, x, err
		}
		c.pool.tunnelDenied.Store(server, true)
	}
	resp, x, err := c.forward(ctx, r)
	if err != nil {
		return nil, nil, err
	}
	if sent, err := readProxyError(resp); err != nil {
		x.discard(resp)
		return nil, nil, c.newError(r.url, err, sent && x.snapshot().sent)
	}
	return resp, x, nil
}

// refusalStatuses are the statuses with which proxies deny a CONNECT.
var refusalStatuses = []int{http.StatusBadRequest, http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusNotImplemented}

// mayBeRepeatedByProxy reports whether r is a message that a proxy may send again if the server closes the connection.
// RFC 9112, section 9.3.1, allows that for idempotent methods, and squid does it unless there is a body.
func (r *request) mayBeRepeatedByProxy() bool {
	return r.isMessage && len(r.body) == 0 && r.method != http.MethodPost && r.method != http.MethodPatch
}

// forward sends r to the proxy, with the proxy's credentials. It leaves r unchanged.
func (c *Client) forward(ctx context.Context, r *request) (*http.Response, *exchange, error) {
	forwarded := *r
	forwarded.header = r.header.Clone()
	if forwarded.header["Cache-Control"] == nil { // a cached response would hide changes from a poll, or replace a delivery
		forwarded.header.Set("Cache-Control", "no-cache, no-store")
	}
	proxy, err := url.Parse(c.network.Proxy)
	if err == nil {
		err = httpx.SetProxyAuthorization(forwarded.header, proxy.User, c.network.ProxyPassword.Read)
	}
	if err != nil {
		return nil, nil, c.newError(r.url, fmt.Errorf("forward through network.proxy: %w", err), false)
	}
	return c.sendOn(ctx, c.forwarding, &forwarded)
}

// useAbsoluteForm makes net/http write all of u into the request line (RFC 9112, section 3.2.2). Unlike
// http.Transport.Proxy, it keeps the connections of each server apart, so that the egress guard sees every server.
func useAbsoluteForm(u *url.URL) {
	path, _, _ := strings.Cut(u.RequestURI(), "?")
	u.Opaque = "//" + httpx.ASCIIAddress(u.Host) + path
}

// squidErrorHeader names the error in a response that squid has made itself.
const squidErrorHeader = "X-Squid-Error"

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
	return sent, fmt.Errorf("forward through network.proxy%s: %w", httpx.FormatServerMessage([]byte(name)), httpx.ProxyStatusError(status))
}
