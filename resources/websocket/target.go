package websocket

import (
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"time"

	"golang.org/x/net/publicsuffix"

	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// dialTarget is the URL for one connection attempt.
type dialTarget struct {
	url     string
	primary bool   // from url or url_from, not from resume.url
	foreign bool   // the server supplied it and its origin differs, so it gets no credentials
	filler  filler // has filled in url, and is to fill in the headers
}

// baseURL returns the URL that identifies the resource in logs and limits: url_from.url if set, otherwise url.
func (sock *socket) baseURL() string {
	if sock.spec.URLFrom != nil {
		return sock.spec.URLFrom.URL.Outline
	}
	return sock.url.Outline
}

// resolveTarget returns the URL to dial: resume.url if it applies, otherwise the result of url_from or the spec's url.
func (sock *socket) resolveTarget() (dialTarget, *failure) {
	values := exprEnv{Resume: sock.resume.values()}
	urlTemplate := sock.url.Template
	if sock.resume.hasOwnURL() {
		urlTemplate = sock.spec.Resume.URL
	}
	token, err := sock.obtainTokenFor(urlTemplate)
	if err != nil {
		return dialTarget{}, dialFailure(err)
	}
	f := sock.newFiller(values, sock.httpClients.lastURLResponse())
	f.Values.Token = token
	to, err := sock.resume.resumeTarget(sock.spec, f)
	if err != nil {
		cause := newFailure(pipeline.RetryBackoff, "connect: resume.url: %w", err)
		cause.hasFallback, cause.MinDelay = true, time.Duration(sock.spec.Reconnect.Initial) // the error shows meanwhile
		return dialTarget{}, cause
	}
	if to.url != "" {
		return to, nil
	}
	to = dialTarget{primary: true, filler: f}
	if sock.spec.URLFrom != nil {
		var cause *failure
		to.url, cause = sock.fetchURL(values)
		if cause != nil {
			return dialTarget{}, cause
		}
		to.filler = sock.newFiller(values, sock.httpClients.urlResponse)
	} else {
		to.url, err = f.FillURL(sock.url)
		if err != nil {
			return dialTarget{}, dialFailure(err)
		}
	}
	sock.resume.setPrimaryURL(to.url)
	return to, nil
}

// fetchURL makes the url_from request, and returns the validated URL from its response.
func (sock *socket) fetchURL(values exprEnv) (string, *failure) {
	from := sock.spec.URLFrom
	result, cause := sock.callWhileConnecting("url_from", &from.httpCall, sock.httpClients.url, values)
	if cause != nil {
		return "", cause
	}
	raw := result.body
	sock.feed.Tokens.Secrets.AddFrom("url_from", string(raw))
	response := expr.ParseData(raw)
	found, err := from.Extract.Eval(responseEnv{Data: response})
	to, isText := found.(string)
	switch {
	case err != nil:
		return "", newFailure(pipeline.RetryBackoff, "request url_from: extract: %w", err).withVerdict(tokenSuspect)
	case !isText || to == "":
		return "", newFailure(pipeline.RetryBackoff, "request url_from: extract found no string in the response; is the response an error, or is url_from.extract wrong?%s",
			httpx.FormatServerMessage(raw)).withVerdict(tokenSuspect)
	}
	if err := sock.spec.checkServerURL(to, from.URL.Outline); err != nil {
		return "", newFailure(pipeline.RetryBackoff, "request url_from: %w", err)
	}
	sock.httpClients.urlResponse, sock.httpClients.cookies = response, cookiesFor(to, result)
	return to, nil
}

// cookiesFor returns the Cookie header for the URL to, with those cookies of result that a browser would send there.
func cookiesFor(to string, result httpResult) string {
	u, err := url.Parse(to)
	if err != nil || len(result.cookies) == 0 {
		return ""
	}
	jar, _ := cookiejar.New(&cookiejar.Options{PublicSuffixList: publicsuffix.List}) // never fails
	jar.SetCookies(result.finalURL, result.cookies)
	u.Scheme = map[string]string{"ws": "http", "wss": "https"}[u.Scheme]
	r := &http.Request{Header: http.Header{}}
	for _, c := range jar.Cookies(u) {
		r.AddCookie(c)
	}
	return r.Header.Get("Cookie")
}

// responseEnv holds the variables available to url_from.extract.
type responseEnv struct {
	Data any `expr:"data"` // parsed JSON, or the text if it is not JSON
}
