package httpx

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
)

// NoTunnel is the network for which egress.Guard.Connect returns the connection to a proxy without a tunnel, for
// requests that the proxy forwards.
const NoTunnel = "tcp-no-tunnel"

// SetProxyAuthorization adds the credentials for a proxy to h, unless user is nil. It returns the error of
// readPassword.
func SetProxyAuthorization(h http.Header, user *url.Userinfo, readPassword func() (string, error)) error {
	if user == nil {
		return nil
	}
	password, err := readPassword()
	if err != nil {
		return err
	}
	h.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password)))
	return nil
}

// ProxyStatusError is the status of a proxy's own error response.
type ProxyStatusError int

// Error names the status, and the remedy if there is one.
func (e ProxyStatusError) Error() string {
	text := fmt.Sprintf("status %d %s", int(e), http.StatusText(int(e)))
	switch e {
	case http.StatusProxyAuthRequired:
		return text + "; check the user in network.proxy, and proxy_password"
	case http.StatusForbidden:
		return text + "; allow this node, and the URL's host and port, in the proxy's access rules"
	}
	return text
}
