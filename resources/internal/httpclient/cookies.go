package httpclient

import (
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/specs/secrets"
)

// cookieChain holds the cookies that one chain of redirects has set. They follow a browser's rules, except that they
// reach no other port, where another service may listen.
type cookieChain struct {
	hidden *secrets.Set        // gets the cookies; may be nil
	jars   map[string]*portJar // by namePort
	pairs  []string            // name=value of all cookies so far
}

// portJar holds the cookies of one port.
type portJar struct {
	*cookiejar.Jar

	deleted []string // names
}

// namePort returns the port of u, or "" for the usual ones, so that cookies outlast a redirect to HTTPS.
func namePort(u *url.URL) string {
	if port := u.Port(); port != "80" && port != "443" {
		return port
	}
	return ""
}

// storeCookies records the cookies that a response from the URL from sets or deletes.
func (c *cookieChain) storeCookies(from *url.URL, h http.Header) {
	cookies, jar := (&http.Response{Header: h}).Cookies(), c.jars[namePort(from)]
	if len(cookies) == 0 {
		return
	}
	if c.jars == nil {
		c.jars = map[string]*portJar{}
	}
	if jar == nil {
		jar = new(portJar)
		jar.Jar, _ = cookiejar.New(nil) // never fails
		c.jars[namePort(from)] = jar
	}
	jar.SetCookies(from, cookies)
	for _, cookie := range cookies {
		if hasExpired(cookie) {
			jar.deleted = append(jar.deleted, cookie.Name)
		} else {
			c.pairs = append(c.pairs, formatCookie(cookie))
		}
	}
	c.hidden.Add("cookies of redirects", c.pairs...)
}

// addCookies adds the cookies for the URL to to a request's Cookie header, in place of those with the same names.
func (c *cookieChain) addCookies(to *url.URL, h http.Header) {
	jar := c.jars[namePort(to)]
	if jar == nil {
		return
	}
	var kept, added []string
	replaced := slices.Clone(jar.deleted)
	for _, cookie := range jar.Cookies(to) {
		added, replaced = append(added, formatCookie(cookie)), append(replaced, cookie.Name)
	}
	for pair := range strings.SplitSeq(h.Get("Cookie"), ";") { // http.ParseCookie refuses values that servers accept
		pair = strings.TrimSpace(pair)
		if name, _, _ := strings.Cut(pair, "="); pair != "" && !slices.Contains(replaced, name) {
			kept = append(kept, pair)
		}
	}
	h.Del("Cookie")
	if all := slices.Concat(kept, added); len(all) > 0 {
		h.Set("Cookie", strings.Join(all, "; "))
	}
}

// joinCookies returns the Cookie header for the cookies that a response sets. A login often deletes or replaces the
// cookie of the anonymous session, so the last of each name counts, and expired ones are left out.
func joinCookies(h http.Header) string {
	var pairs []string
	for _, c := range (&http.Response{Header: h}).Cookies() {
		if !hasExpired(c) {
			pairs = slices.DeleteFunc(pairs, func(pair string) bool { return strings.HasPrefix(pair, c.Name+"=") })
			pairs = append(pairs, formatCookie(c))
		}
	}
	return strings.Join(pairs, "; ")
}

func hasExpired(c *http.Cookie) bool {
	return c.MaxAge < 0 || c.MaxAge == 0 && !c.Expires.IsZero() && !c.Expires.After(time.Now())
}

// formatCookie returns c as a part of a Cookie header.
func formatCookie(c *http.Cookie) string {
	return (&http.Cookie{Name: c.Name, Value: c.Value, Quoted: c.Quoted}).String()
}
