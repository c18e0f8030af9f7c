package httpclient

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
)

// A server whose session has ended may redirect to its login page, which responds 200. That page is often not auth.url,
// to which its form posts. So it is also recognized by its name, and by its password field. Only a target that logs in
// is examined, and only after a redirect, so a spec overrules a wrong guess by naming the final address.

var (
	// loginName matches a URL whose host, last segment or page parameter is named login, logon, signin or signon, such
	// as login.example.com, /users/sign_in, /wp-login.php and ?page=login.
	loginName = compileWords(strings.ReplaceAll(
		`^\w+://NAME\.|^[^?]*(/NAME/?|[/_-]NAME\.([sx]?html?|php|aspx?|jsp|cgi|do|action))($|[;?#])|[?&](page|action|do)=NAME($|&)`,
		"NAME", `(log|sign)[_-]?[io]n`))

	passwordField = compileWords(`<input\s([^>]*\s)?type\s*=\s*["']?password\b`)
)

// maxLoginPage limits how much of a page is searched for a password field.
const maxLoginPage = 256 << 10

// loginPageError describes a redirect to the login page with the given URL, which is redacted.
type loginPageError string

func (e loginPageError) Error() string {
	return fmt.Sprintf("redirected to the login page %s, so the session has ended or the login has failed; "+
		"if that lasts, check auth, or put that address into url if it is no login page", string(e))
}

// findLoginPage returns the URL of the login page if a request for the URL asked has led there with resp, or else nil.
func (a *Auth) findLoginPage(asked *url.URL, resp *Response) *url.URL {
	if to := findLocation(resp.URL, resp.Status, resp.Header); a.isLoginURL(asked, to) {
		return to
	}
	if a.isLoginForm(asked, resp) {
		return resp.URL
	}
	return nil
}

// isLoginURL reports whether a request for the URL asked has been redirected to the login, judging by the URL to. A
// sign that asked has too doesn't count. to may be nil.
func (a *Auth) isLoginURL(asked, to *url.URL) bool {
	if to == nil || !a.NeedsToken() {
		return false
	}
	return a.isAuthURL(to) && !hasSamePath(asked, to) || loginName(to.String()) && !loginName(asked.String())
}

// isAuthURL reports whether u has the host and the path of auth.url.
func (a *Auth) isAuthURL(u *url.URL) bool {
	if a.login == nil {
		return false
	}
	own, err := url.Parse(a.login.URL.Outline)
	return err == nil && strings.EqualFold(own.Host, u.Host) && hasSamePath(own, u)
}

func hasSamePath(a, b *url.URL) bool {
	return strings.TrimSuffix(a.Path, "/") == strings.TrimSuffix(b.Path, "/")
}

// isLoginForm reports whether a request for the URL asked has been redirected to another page, which has a password
// field. It leaves the body of resp to be read from its start.
func (a *Auth) isLoginForm(asked *url.URL, resp *Response) bool {
	isSameURL := hasSamePath(asked, resp.URL) && asked.RawQuery == resp.URL.RawQuery
	if !a.NeedsToken() || isSameURL || resp.Status != http.StatusOK || !strings.Contains(resp.Header.Get("Content-Type"), "html") {
		return false
	}
	var consumed bytes.Buffer
	body := io.TeeReader(io.LimitReader(resp.Body, maxLoginPage), &consumed)
	resp.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(&consumed, resp.Body), resp.Body}
	if strings.EqualFold(resp.Header.Get("Content-Encoding"), "gzip") {
		var err error
		if body, err = gzip.NewReader(body); err != nil {
			return false
		}
	}
	return passwordField(readMarkup(body))
}

// readMarkup returns up to maxLoginPage bytes of a body that begins with a tag, and "" for any other. Some servers
// label everything as HTML, also a stream of JSON, for which readMarkup must not wait.
func readMarkup(body io.Reader) string {
	text := bufio.NewReader(io.LimitReader(body, maxLoginPage))
	for {
		switch first, _, _ := text.ReadRune(); first {
		case ' ', '\t', '\r', '\n', '\uFEFF':
		case '<':
			rest, _ := io.ReadAll(text) // cancelingBody repeats the error for the caller of Fetch
			return "<" + string(rest)
		default:
			return ""
		}
	}
}
