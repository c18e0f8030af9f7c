package httpx

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/idna"

	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/expr"
)

// maxServerMessage is the number of characters of a server's error message that are displayed.
const maxServerMessage = 200

// errorMembers lists the JSON members in which servers describe errors. The rest of a response is never displayed,
// because it may contain credentials.
var errorMembers = []string{"error", "errors", "error_code", "error_description", "code", "status", "title", "message", "msg", "detail", "reason"}

// ReadRefusal reads the first 4 KiB of the body of an error response, for use with ExtractServerMessage or
// FormatServerMessage.
func ReadRefusal(body io.Reader) []byte {
	data, _ := io.ReadAll(io.LimitReader(body, 4<<10)) // a partial body is still useful
	return data
}

// ExtractServerMessage extracts the server's error message from a response body, as one line of limited length for a
// status or a log. It returns "" if the body has no such message.
func ExtractServerMessage(body []byte) string {
	text := ""
	switch v := expr.ParseData(body).(type) {
	case string:
		if text = v; strings.HasPrefix(strings.TrimSpace(v), "<") {
			text = findHTMLTitle(v)
		}
	case map[string]any:
		text = strings.Join(errorDetails(v, 0), ", ")
	}
	text = strings.Join(strings.FieldsFunc(strings.ToValidUTF8(text, "�"), func(r rune) bool {
		return unicode.IsSpace(r) || !unicode.IsPrint(r)
	}), " ")
	if utf8.RuneCountInString(text) > maxServerMessage {
		text = string([]rune(text)[:maxServerMessage]) + "…"
	}
	return text
}

var htmlTitle = regexp.MustCompile(`(?i)<title>\s*([45]\d\d) ([^<]*)</title>`)

// findHTMLTitle returns the title of a web server's error page, such as nginx's "400 No required SSL certificate was
// sent", without the status. It returns "" for other pages, and if the title only names the status.
func findHTMLTitle(markup string) string {
	match := htmlTitle.FindStringSubmatch(markup)
	if match == nil {
		return ""
	}
	status, _ := strconv.Atoi(match[1]) // three digits
	if strings.EqualFold(strings.TrimSpace(match[2]), http.StatusText(status)) {
		return ""
	}
	return match[2]
}

// errorDetails returns "name: value" for each string or number in v that errorMembers lists, searching one level of
// nested objects. Of a list it takes the first element.
func errorDetails(v map[string]any, depth int) (all []string) {
	for _, name := range errorMembers {
		member := v[name]
		if list, ok := member.([]any); ok && len(list) > 0 {
			member = list[0]
		}
		switch member := member.(type) {
		case nil, bool, []any:
		case map[string]any:
			if depth == 0 {
				all = append(all, errorDetails(member, 1)...)
			}
		default:
			all = append(all, fmt.Sprintf("%s: %v", name, member))
		}
	}
	return all
}

// FormatServerMessage returns ": " followed by ExtractServerMessage(body), for appending to an error message. It
// returns "" if ExtractServerMessage does.
func FormatServerMessage(body []byte) string {
	if words := ExtractServerMessage(body); words != "" {
		return ": " + words
	}
	return ""
}

// CheckURL validates the URL in the given spec field, which must have one of the schemes. Errors do not repeat the URL,
// because it may contain a secret in its query or a password that is parsed as a port.
func CheckURL(field, raw string, schemes ...string) error {
	want := schemes[0] + "://host:port/path"
	if raw == "" {
		return specs.Invalid(field, "is missing; expected "+want)
	}
	if strings.Contains(raw, "${") {
		return specs.Invalid(field, `has a ${…} placeholder, which is not expanded in this field; put a secret in headers, such as "Authorization": {"from_env": "NAME"}`)
	}
	u, err := url.Parse(raw)
	switch {
	case strings.TrimSpace(raw) != raw && err != nil:
		return specs.Invalid(field, "begins or ends with a space or a line break; remove it")
	case err != nil:
		return specs.Invalid(field, "is malformed; expected "+want) // err could quote a password as the port
	}
	port, err := strconv.ParseUint(u.Port(), 10, 16)
	_, nameErr := asciiHost(u.Hostname())
	switch {
	case !slices.Contains(schemes, u.Scheme):
		return specs.Invalid(field, fmt.Sprintf("has the scheme %q; it must be %s", u.Scheme, specs.QuoteAlternatives(schemes)))
	case u.User != nil:
		return specs.Invalid(field, "contains a user or password, which logs would show; "+
			`put them in headers, such as "Authorization": {"from_env": "NAME"}`)
	case u.Hostname() == "":
		return specs.Invalid(field, "has no host; expected "+want)
	case nameErr != nil:
		return specs.Invalid(field, fmt.Sprintf("has the host %q, which is not a valid name: %v", u.Hostname(), nameErr))
	case u.Port() != "" && (err != nil || port == 0):
		return specs.Invalid(field, "has a port out of range; it must be from 1 to 65535")
	case u.Fragment != "" || strings.HasSuffix(raw, "#"):
		return specs.Invalid(field, "has a fragment (#…), which is never sent; remove it")
	case strings.TrimSpace(raw) != raw:
		return specs.Tolerated(field, "ends with a space, which would be sent as a part of it; remove it")
	case strings.ContainsFunc(raw, isInvisible):
		return specs.Tolerated(field, "has a space or an invisible character in it; remove it, or write %20 for an intended space")
	}
	return nil
}

// HostOf returns the host:port of a validated URL, with the scheme's default port if it has none. Resources with the
// same result are treated as clients of the same server.
func HostOf(raw string) string {
	u, err := url.Parse(raw)
	if err != nil {
		return raw // unreachable: the input has been validated
	}
	return net.JoinHostPort(u.Hostname(), Port(u))
}

// isInvisible reports whether r is white space or a format character. Such characters are often copied along with a
// URL.
func isInvisible(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) }

// asciiHost converts an internationalized host name to the ASCII form used in DNS and certificates, such as
// xn--bcher-kva.example for bücher.example. An ASCII name is returned unchanged.
func asciiHost(host string) (string, error) {
	if !strings.ContainsFunc(host, func(r rune) bool { return r >= utf8.RuneSelf }) {
		return host, nil
	}
	return idna.Lookup.ToASCII(host)
}

// ASCIIAddress converts the host of addr (host:port or host) to its ASCII (Punycode) form. It returns addr unchanged if
// the host is not a valid name.
func ASCIIAddress(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		host, port = addr, ""
	}
	switch known, err := asciiHost(host); {
	case err != nil || known == host:
		return addr
	case port == "":
		return known
	default:
		return net.JoinHostPort(known, port)
	}
}

// ASCIIURL converts the host of a validated URL to its ASCII (Punycode) form.
func ASCIIURL(raw string) string {
	u, err := url.Parse(raw)
	if err != nil || ASCIIAddress(u.Host) == u.Host {
		return raw
	}
	u.Host = ASCIIAddress(u.Host)
	return u.String()
}

// RedactURL returns a URL that is safe to display. It removes the credentials, query and fragment, and masks path
// segments that look like keys.
func RedactURL(raw string) string {
	raw = ASCIIURL(raw)
	if u, err := url.Parse(raw); err == nil && strings.Contains(u.RawPath, "%2F") && mask.Path(u.Path) == u.Path {
		return u.Scheme + "://" + u.Host + u.EscapedPath() // a/b would hide why the server doesn't find a%2Fb
	}
	return mask.URL(raw)
}

// IsRateLimit reports whether an HTTP status means that this client is rate limited: 429, or 418, which some services
// send before they ban a client.
func IsRateLimit(status int) bool {
	return status == http.StatusTooManyRequests || status == http.StatusTeapot
}

// RetryAfter parses the Retry-After header: whole or fractional seconds, or a date. It returns 0 if the header is
// missing, malformed or in the past. The result is capped at maxDelay, so a server cannot impose an unbounded wait.
func RetryAfter(h http.Header, now time.Time, maxDelay time.Duration) time.Duration {
	s := strings.TrimSpace(h.Get("Retry-After"))
	if strings.Trim(s, "0123456789.") == "" {
		seconds, _ := strconv.ParseFloat(s, 64) // 0 if malformed, infinite if too large
		if seconds >= maxDelay.Seconds() {
			return maxDelay
		}
		return time.Duration(seconds * float64(time.Second))
	}
	at, err := http.ParseTime(s)
	if err != nil {
		return 0
	}
	return min(max(0, at.Sub(now)), maxDelay)
}
