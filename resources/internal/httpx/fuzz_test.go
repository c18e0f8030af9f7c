package httpx

import (
	"net/url"
	"testing"
)

// A valid URL keeps its port and path when its host is converted to ASCII.
func FuzzURL(f *testing.F) {
	f.Fuzz(func(t *testing.T, raw string) {
		if CheckURL("url", raw, "https", "wss") != nil {
			return
		}
		before, _ := url.Parse(raw) // validated above
		after, err := url.Parse(ASCIIURL(raw))
		if err != nil || after.Path != before.Path || after.Port() != before.Port() || ASCIIAddress(after.Host) != after.Host {
			t.Errorf("%q becomes %q (%v)", raw, ASCIIURL(raw), err)
		}
	})
}
