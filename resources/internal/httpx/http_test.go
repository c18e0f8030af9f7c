package httpx

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// White space and invisible characters in a URL are rejected, but tolerated where earlier versions accepted them.
func TestURLsAsPasted(t *testing.T) {
	for raw, want := range map[string]struct {
		wantText   string
		overlooked bool
	}{
		"https://a.example/in":       {},
		"https://a.example/a%20b":    {},
		"https://bücher.example/ü":   {},
		"https://my_host.example/":   {},
		"https://a.example/in ":      {"ends with a space", true},
		"https://a.example/a b":      {"write %20", true},
		"https://a.example/\u200bin": {"invisible character", true},
		" https://a.example/in":      {"begins or ends with a space", false},
		"https://a.example/in\n":     {"begins or ends with a space", false},
		"https://-ü.example/":        {"is not a valid name", false},
	} {
		err := CheckURL("url", raw, "https")
		if (err == nil) != (want.wantText == "") || err != nil && !strings.Contains(err.Error(), want.wantText) || cluster.IsTolerated(err) != want.overlooked {
			t.Errorf("%q: %v; want %+v", raw, err, want)
		}
	}
}

// Internationalized host names are converted to the ASCII form that DNS, proxies and certificates use.
func TestInternationalHosts(t *testing.T) {
	for addr, want := range map[string]string{
		"bücher.example:443": "xn--bcher-kva.example:443", "BÜCHER.example": "xn--bcher-kva.example", "a_b:1": "a_b:1", "[::1]:443": "[::1]:443",
	} {
		if got := ASCIIAddress(addr); got != want {
			t.Errorf("%s becomes %s, want %s", addr, got, want)
		}
	}
	if got := ASCIIURL("tls://bücher.example:4222/ü"); got != "tls://xn--bcher-kva.example:4222/%C3%BC" {
		t.Errorf("a url becomes %s", got)
	}
}

// Retry-After may be seconds, a date or malformed, and the result is capped.
func TestRetryAfter(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	for text, want := range map[string]time.Duration{
		"":                               0,
		"30":                             30 * time.Second,
		"-1":                             0,
		"99999999":                       time.Hour,
		"999999999999999999999":          time.Hour,
		" 30 ":                           30 * time.Second,
		"30.5":                           30500 * time.Millisecond,
		".25":                            250 * time.Millisecond,
		"1.2.3":                          0,
		"NaN":                            0,
		"Friday, 02-Jan-26 03:04:35 GMT": 30 * time.Second,
		"Fri, 31 Dec 1999 23:59:59 GMT":  0,
		"soon":                           0,
		"Fri, 02 Jan 2026 03:04:35 GMT":  30 * time.Second,
		"Fri, 02 Jan 2026 03:04:00 GMT":  0,
		"Fri, 02 Jan 2099 03:04:00 GMT":  time.Hour,
	} {
		if got := RetryAfter(http.Header{"Retry-After": {text}}, now, time.Hour); got != want {
			t.Errorf("%q is %s, want %s", text, got, want)
		}
	}
}

// RedactURL removes the parts of a URL that may be secret.
func TestRedactURL(t *testing.T) {
	for url, want := range map[string]string{
		"wss://u:p@x.example:1/a?token=t#f": "wss://x.example:1/a",
		"ws://x.example":                    "ws://x.example",
		"ws://%zz?token=t":                  "[malformed URL]",
	} {
		if got := RedactURL(url); got != want {
			t.Errorf("%s is shown as %s, want %s", url, got, want)
		}
	}
}

func TestRedactURLKeepsAnEscapedSlash(t *testing.T) {
	if got, want := RedactURL("https://a.example/a%2Fb?key=1"), "https://a.example/a%2Fb"; got != want {
		t.Errorf("got %s; want %s", got, want)
	}
}
