package httpclient

import (
	"errors"
	"strings"

	"golang.org/x/net/http2"

	"github.com/drm-cluster/drm/resources/internal/httpx"
)

// listProtocols returns the ALPN protocols to offer to the server of a URL.
func (d *dialer) listProtocols(url string) []string {
	if _, ok := d.http1Only.Load(httpx.HostOf(url)); ok {
		return []string{"http/1.1"}
	}
	return []string{"h2", "http/1.1"}
}

// downgradeIfRequired makes the pool use HTTP/1.1 for the server of x, if err, the error of x, shows that the server
// needs it. It reports whether the server has refused the request for that reason, and so has not processed it.
//
// HTTP/2 forbids TLS renegotiation. So IIS and Apache reset a stream with HTTP_1_1_REQUIRED if its path needs a client
// certificate, and curl and browsers repeat the request (RFC 9113, section 9.2.1).
func (d *dialer) downgradeIfRequired(x *exchange, err error) (refused bool) {
	if state := x.snapshot(); state.conn == nil || state.http1 {
		return false
	}
	reset, _ := errors.AsType[http2.StreamError](err)
	text := err.Error()
	// The server may have processed a stream that its GOAWAY includes. That error's type is internal.
	goAway := strings.HasPrefix(text, "http2: server sent GOAWAY") && strings.Contains(text, "ErrCode=HTTP_1_1_REQUIRED")
	refused = reset.Code == http2.ErrCodeHTTP11Required ||
		text == "http2: Transport received GOAWAY from server ErrCode:HTTP_1_1_REQUIRED" // before the first stream
	if refused || goAway || strings.HasSuffix(text, "tls: no renegotiation") {
		d.http1Only.Store(httpx.HostOf(x.url), true)
		x.watch.retireConn()
	}
	return refused
}
