package httpclient

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/httpx"
)

// isRedirect reports whether status is a redirect that clients follow. 300 and 304 are not.
func isRedirect(status int) bool {
	switch status {
	case http.StatusMovedPermanently, http.StatusFound, http.StatusSeeOther, http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		return true
	}
	return false
}

// findLocation returns the URL to which a response from the URL from redirects, or nil if it is no valid redirect.
func findLocation(from *url.URL, status int, h http.Header) *url.URL {
	if !isRedirect(status) || h.Get("Location") == "" {
		return nil
	}
	to, _ := from.Parse(h.Get("Location"))
	return to
}

// resolveRedirect resolves a Location header against from, and checks the result against the spec's network settings.
func (c *Client) resolveRedirect(from *url.URL, location string) (*url.URL, error) {
	to, err := from.Parse(location)
	if err != nil {
		return nil, errors.New("the Location is malformed")
	}
	to.Fragment, to.RawFragment = "", ""
	if from.Scheme == "https" && to.Scheme == "http" && !c.network.AllowHTTP {
		return nil, errors.New("the Location is not https; to allow unencrypted requests, set network.allow_http to true")
	}
	var specErr *specs.Error
	if err := c.network.CheckURL("the Location", to.String()); errors.As(err, &specErr) {
		return nil, fmt.Errorf("%s %s", specErr.Field, specErr.Problem)
	}
	return to, nil
}

// SameOrigin reports whether two URLs have the same scheme, host and port (RFC 6454).
func SameOrigin(a, b *url.URL) bool {
	return a.Scheme == b.Scheme && a.Hostname() == b.Hostname() && httpx.Port(a) == httpx.Port(b)
}
