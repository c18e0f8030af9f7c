// Package httpx has the helpers for URLs and HTTP headers that several kinds need.
package httpx

import (
	"net/http"
	"net/url"
	"strings"
)

// Port returns the port of u or, if u has none, the default port of http, https, ws or wss. It returns "" for another
// scheme without a port.
func Port(u *url.URL) string {
	if port := u.Port(); port != "" {
		return port
	}
	switch u.Scheme {
	case "http", "ws":
		return "80"
	case "https", "wss":
		return "443"
	}
	return ""
}

// FlattenHeader returns h as expressions see it: names in lower case, and repeated values joined by commas. The result
// is never nil.
func FlattenHeader(h http.Header) map[string]string {
	flat := make(map[string]string, len(h))
	for name, values := range h {
		flat[strings.ToLower(name)] = strings.Join(values, ", ")
	}
	return flat
}
