package resources

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/idna"

	"github.com/drm-cluster/drm/internal/mask"
)

// Headers are HTTP headers of a spec; their values may be secrets.
type Headers map[string]Secret

// Check refuses names that HTTP doesn't allow and those in own, which drm keeps to itself.
func (h Headers) Check(own ...string) error {
	var wrong []error
	for _, name := range slices.Sorted(maps.Keys(h)) {
		value, _ := h[name].Written()
		switch canonical := http.CanonicalHeaderKey(name); {
		case !IsToken(name):
			wrong = append(wrong, Wrong("headers", fmt.Sprintf("has the name %q; use letters, digits and dashes", name)))
		case slices.ContainsFunc(own, func(s string) bool { return http.CanonicalHeaderKey(s) == canonical }):
			wrong = append(wrong, Wrong("headers", fmt.Sprintf("has %s, which a spec cannot set; leave it out", name)))
		case !IsHeaderValue(value):
			wrong = append(wrong, Wrong("headers."+name, "holds a line break or another control character; leave it out"))
		}
	}
	return errors.Join(wrong...)
}

// Has reports whether there is a header with the name, in any letter case.
func (h Headers) Has(name string) bool {
	for own := range h {
		if strings.EqualFold(own, name) {
			return true
		}
	}
	return false
}

// Read reads the secrets and returns what to send. Errors never hold a value.
func (h Headers) Read() (http.Header, error) {
	header := make(http.Header, len(h)+2)
	for name, secret := range h {
		value, err := secret.Read()
		if err != nil {
			return nil, fmt.Errorf("set header %s: %w", name, err)
		}
		if !IsHeaderValue(value) {
			return nil, fmt.Errorf("set header %s: its value holds a line break or another control character", name)
		}
		header.Set(name, value)
	}
	return header, nil
}

// IsToken tells whether a name is a token of RFC 9110, section 5.6.2, as names of headers are.
func IsToken(name string) bool {
	return name != "" && !strings.ContainsFunc(name, func(r rune) bool {
		return r <= ' ' || r >= 0x7f || strings.ContainsRune(`"(),/:;<=>?@[\]{}`, r)
	})
}

// IsHeaderValue tells whether a text can be the value of a header: it has no line break or other control character,
// which would make of it two.
func IsHeaderValue(value string) bool {
	return !strings.ContainsFunc(value, func(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f })
}

// FenceHeader carries the epoch to whoever is connected to, so that it can refuse an older holder.
const FenceHeader = "drm-fence"

// Statuses are some status codes of HTTP: one, such as "429", or a hundred, such as "5xx".
type Statuses struct{ first, last int }

// UnmarshalText reads them.
func (s *Statuses) UnmarshalText(b []byte) error {
	digits, hundred := strings.CutSuffix(string(b), "xx")
	n, err := strconv.Atoi(digits)
	*s = Statuses{n, n}
	if hundred {
		*s = Statuses{n * 100, n*100 + 99}
	}
	if err != nil || s.first < 200 || s.last > 599 {
		return fmt.Errorf(`read status %q: write one from 200 to 599 as "429", or a hundred as "5xx"`, b)
	}
	return nil
}

// StatusesOf returns statuses written as in a spec; it panics on any that are not.
func StatusesOf(texts ...string) []Statuses {
	list := make([]Statuses, len(texts))
	for i, text := range texts {
		if err := list[i].UnmarshalText([]byte(text)); err != nil {
			panic("resources: " + err.Error()) // a mistake in our own source
		}
	}
	return list
}

// HasStatus tells whether a status is among some.
func HasStatus(list []Statuses, status int) bool {
	return slices.ContainsFunc(list, func(s Statuses) bool { return s.first <= status && status <= s.last })
}

// maxServerMessage is how much of what a server says people are shown.
const maxServerMessage = 200

// errorMembers are where servers say in JSON what is wrong. Nothing else of an answer is shown: it may hold what opens
// an account.
var errorMembers = []string{"error", "errors", "error_code", "error_description", "code", "status", "title", "message", "msg", "detail", "reason"}

// ReadRefusal reads what a server says with an answer that is of no use, as far as people could be told of it.
func ReadRefusal(body io.Reader) []byte {
	data, _ := io.ReadAll(io.LimitReader(body, 4<<10)) // what there is of it
	return data
}

// Words returns what a server says is wrong, for a status or a log: one line, cut when it is long; "" if it says
// nothing of the kind.
func Words(body []byte) string {
	text := ""
	switch v := ParseData(body).(type) {
	case string:
		if !strings.HasPrefix(strings.TrimSpace(v), "<") { // a page for browsers
			text = v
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

func errorDetails(v map[string]any, depth int) (all []string) {
	for _, name := range errorMembers {
		switch member := v[name].(type) {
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

// Said returns Words after a colon, to be put behind what a server answered; "" if it says nothing.
func Said(body []byte) string {
	if words := Words(body); words != "" {
		return ": " + words
	}
	return ""
}

// CheckURL says what is wrong with a URL that is to be one of the schemes. Errors don't repeat the URL, which
// may hold a secret in its query, or a password that looks like a port.
func CheckURL(field, raw string, schemes ...string) error {
	want := schemes[0] + "://host:port/path"
	if raw == "" {
		return Wrong(field, "is missing; give it "+want)
	}
	if strings.Contains(raw, "${") {
		return Wrong(field, `has a ${…}, which nothing fills in here; a secret goes into headers, such as "Authorization": {"from_env": "NAME"}`)
	}
	u, err := url.Parse(raw)
	switch {
	case strings.TrimSpace(raw) != raw && err != nil:
		return Wrong(field, "begins or ends with a space or a line break; leave it out")
	case err != nil:
		return Wrong(field, "is malformed; give it "+want) // the reason would repeat what it takes for a port: a password up to its first / ? or #
	}
	port, err := strconv.ParseUint(u.Port(), 10, 16)
	_, nameErr := asciiHost(u.Hostname())
	switch {
	case !slices.Contains(schemes, u.Scheme):
		return Wrong(field, fmt.Sprintf("has the scheme %q; it must be %s", u.Scheme, quoteAlternatives(schemes)))
	case u.User != nil:
		return Wrong(field, "holds a user or password, which logs would show; "+
			`put them in headers, such as "Authorization": {"from_env": "NAME"}`)
	case u.Hostname() == "":
		return Wrong(field, "has no host; give it "+want)
	case nameErr != nil:
		return Wrong(field, fmt.Sprintf("has the host %q, which can't be a name: %v", u.Hostname(), nameErr))
	case u.Port() != "" && (err != nil || port == 0):
		return Wrong(field, "has a port out of range; it must be from 1 to 65535")
	case u.Fragment != "" || strings.HasSuffix(raw, "#"):
		return Wrong(field, "has a fragment (#…), which is never sent; leave it out")
	case strings.TrimSpace(raw) != raw:
		return Overlooked(field, "ends with a space, which would be sent as a part of it; leave it out")
	case strings.ContainsFunc(raw, isInvisible):
		return Overlooked(field, "has a space or an invisible character in it; leave it out, or write %20 for a space that is meant")
	}
	return nil
}

// HostOf returns host and port of a URL that was checked, by which those are told that ask the same server.
func HostOf(raw string) string {
	u, err := url.Parse(raw)
	if err != nil {
		return raw // it was checked: this can't be
	}
	port := u.Port()
	if port == "" {
		port = map[string]string{"ws": "80", "wss": "443", "http": "80", "https": "443"}[u.Scheme]
	}
	return net.JoinHostPort(u.Hostname(), port)
}

// isInvisible tells of characters that nobody sees, and that come along when a URL is copied.
func isInvisible(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) }

// asciiHost returns a host as name servers, certificates and other servers know it: xn--bcher-kva.example for
// bücher.example. What is ASCII stays as it is.
func asciiHost(host string) (string, error) {
	if !strings.ContainsFunc(host, func(r rune) bool { return r >= utf8.RuneSelf }) {
		return host, nil
	}
	return idna.Lookup.ToASCII(host)
}

// ASCIIAddress does so for an address, host:port or host, and leaves alone what can't be a name.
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

// ASCIIURL does so for the host of a URL that was checked.
func ASCIIURL(raw string) string {
	u, err := url.Parse(raw)
	if err != nil || ASCIIAddress(u.Host) == u.Host {
		return raw
	}
	u.Host = ASCIIAddress(u.Host)
	return u.String()
}

// RedactURL returns a URL as it may be shown: without credentials, query and fragment, and without what may be a key in
// its path.
func RedactURL(raw string) string { return mask.URL(ASCIIURL(raw)) }

// TooMany tells whether a status says that there are too many requests from here: 429, or 418 by those who say so
// before they ban.
func TooMany(status int) bool {
	return status == http.StatusTooManyRequests || status == http.StatusTeapot
}

// RetryAfter reads the header Retry-After: seconds, with or without a fraction, or a date. The result is 0 if the header
// is missing, malformed or in the past. It never exceeds most, so a server can't make us wait longer.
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
