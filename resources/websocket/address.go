package websocket

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strconv"
	"time"

	"golang.org/x/net/publicsuffix"

	"github.com/drm-cluster/drm/resources"
)

// maxURLAnswer is how much of an answer is read that holds the url.
const maxURLAnswer = 64 << 10

// answerTerms are what url_from.extract may name.
type answerTerms struct {
	Data any `expr:"data"` // as JSON has it; text when it is none
}

// refusalTerms is the environment of resume.invalid_when.
type refusalTerms struct {
	Status  int               `expr:"status"`
	Headers map[string]string `expr:"headers"` // names in lower case
	Data    any               `expr:"data"`
}

// address is where to connect to.
type address struct {
	url   string
	usual bool // it is not where a session is to be resumed
	alien bool // a server has named it in a message, and it is another's: it gets none of our credentials
}

// header reads the secrets, gets a token if need be, and adds the epoch.
func (h *heldSocket) header(to address) (http.Header, error) {
	header := http.Header{}
	var err error
	switch {
	case to.alien:
	case h.callers != nil && h.callers.auth != nil:
		ctx, cancel := resources.WithTimeout(h.ctx, time.Duration(h.spec.HandshakeTimeout), h.spec.errLate())
		defer cancel()
		header, err = h.callers.auth.Header(ctx)
		h.callers.used[h.callers.auth] = header
	default:
		header, err = h.spec.Headers.Read()
	}
	if err != nil {
		return nil, err
	}
	if to.usual && h.callers != nil && h.callers.cookies != "" && header.Get("Cookie") == "" {
		header.Set("Cookie", h.callers.cookies)
	}
	header.Set(resources.FenceHeader, strconv.FormatInt(h.epoch, 10))
	return header, nil
}

// refused is a handshake that was answered with something else.
func (h *heldSocket) refused(to address, header http.Header, resp *http.Response) *ended {
	body := resources.ReadRefusal(resp.Body)
	why := refusedDial("connect", resp.StatusCode, resp.Header, body)
	if h.spec.Compression && resp.StatusCode == http.StatusBadRequest {
		if h.plain = !h.plain; h.plain { // so answers a server that can accept no way to compress, among others
			why.err = fmt.Errorf("%w; the next connection is made without compression", why.err)
		}
	}
	if resources.TooMany(resp.StatusCode) {
		h.budgets.Rest(resources.HostOf(h.home()), why.atLeast)
	}
	if h.spec.URLFrom != nil && to.usual && why.status == http.StatusUnauthorized {
		why.token = tokenSuspect // the url was issued for the token of url_from
	}
	if h.memory.isInvalidatedBy(resp, body) {
		h.memory.forget()
		why.state, why.pace = resources.StateBackingOff, paceBackoff
		why.err = fmt.Errorf("the session can't be resumed (resume.invalid_when): the server answered %d%s", why.status, resources.Said(body))
		h.gap = cmp.Or(h.gap, &resources.Gap{})
		h.gap.Reason = why.Error()
	}
	if h.callers != nil && h.callers.auth != nil {
		h.callers.auth.Answered(h.ctx, header, resp.StatusCode)
		if why.status == http.StatusUnauthorized && !h.callers.renewed {
			h.renewToken(to, header, why)
		}
	}
	return why
}

// address returns where to connect to now.
func (h *heldSocket) address() (address, *ended) {
	to, err := h.memory.address(h.spec)
	if err != nil {
		h.memory.astray = true
		return address{}, end(paceBackoff, "connect: resume.url: %w", err)
	}
	if to.url != "" {
		return to, nil
	}
	to = address{usual: true}
	if h.spec.URLFrom != nil {
		var why *ended
		if to.url, why = h.askAddress(); why != nil {
			return address{}, why
		}
	} else if to.url, err = h.fillOwnURL(); err != nil {
		return address{}, failedDial(err)
	}
	h.memory.begin(to.url)
	return to, nil
}

// fillOwnURL returns the spec's url with its secrets and captured values.
func (h *heldSocket) fillOwnURL() (string, error) {
	if h.memory == nil {
		return h.spec.Secrets.FillURL(h.url)
	}
	return fillURL(h.url, h.memory.url, sendTerms{terms: terms{Resume: h.memory.values()}}, h.spec.Secrets)
}

// askAddress calls url_from.
func (h *heldSocket) askAddress() (string, *ended) {
	from := h.spec.URLFrom
	said, why := h.ask("url_from", &from.call, h.callers.url, terms{})
	if why != nil {
		return "", why
	}
	raw := said.body
	answer := resources.ParseData(raw)
	found, err := from.Extract.Eval(answerTerms{Data: answer})
	to, isText := found.(string)
	switch {
	case err != nil:
		return "", rejected(paceBackoff, "ask url_from: extract: %w", err).withVerdict(tokenSuspect)
	case !isText || to == "":
		return "", rejected(paceBackoff, "ask url_from: extract finds no text in the answer; is it an error, or is url_from.extract wrong?%s",
			resources.Said(raw)).withVerdict(tokenSuspect)
	}
	if err := h.spec.judge(to, from.URL); err != nil {
		return "", rejected(paceBackoff, "ask url_from: %w", err)
	}
	h.callers.answer, h.callers.cookies = answer, cookiesFor(to, said)
	return to, nil
}

// cookiesFor returns those of an answer's cookies that its server lets go to a url, as browsers send them.
func cookiesFor(to string, said answered) string {
	u, err := url.Parse(to)
	if err != nil || len(said.cookies) == 0 {
		return ""
	}
	jar, _ := cookiejar.New(&cookiejar.Options{PublicSuffixList: publicsuffix.List}) // it never fails
	jar.SetCookies(said.by, said.cookies)
	u.Scheme = map[string]string{"ws": "http", "wss": "https"}[u.Scheme]
	r := &http.Request{Header: http.Header{}}
	for _, c := range jar.Cookies(u) {
		r.AddCookie(c)
	}
	return r.Header.Get("Cookie")
}

// rejected is an answer that is no use.
func rejected(p pace, format string, args ...any) *ended {
	why := end(p, format, args...)
	why.result = resources.ConnectRejected
	return why
}

// refusedDial is an answer other than the one asked for.
func refusedDial(doing string, status int, header http.Header, body []byte) *ended {
	said := fmt.Sprintf("%s: the server answered %d %s%s", doing, status, http.StatusText(status), resources.Said(body))
	var why *ended
	switch status {
	case http.StatusSwitchingProtocols:
		why = rejected(paceMax, "%s: the server answered 101, but not as a websocket does "+
			"(Upgrade, Connection or Sec-WebSocket-Accept is wrong)", doing)
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound:
		why = end(paceAuth, "%s; see its url, headers and auth", said)
		why.state, why.result = resources.StateAuthFailed, resources.ConnectAuth
	case http.StatusTooManyRequests, http.StatusTeapot, http.StatusServiceUnavailable:
		why = &ended{state: resources.StateBackingOff, err: errors.New(said)}
		why.atLeast, why.result = resources.RetryAfter(header, time.Now(), time.Hour), resources.ConnectThrottled
	case http.StatusMovedPermanently, http.StatusFound, http.StatusTemporaryRedirect, http.StatusPermanentRedirect:
		why = rejected(paceMax, "%s, to %s; put that address into the spec", said, resources.RedactURL(header.Get("Location")))
	default:
		why = rejected(paceBackoff, "%s", said)
	}
	why.status = status
	return why
}
