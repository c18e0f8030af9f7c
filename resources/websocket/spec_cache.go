package websocket

import (
	"bytes"
	"encoding/json"
	"regexp"
	"sync/atomic"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/base/scan"
)

// specCache parses specs and caches the last few. Thousands of resources often differ only in their url. The rest of
// the spec is then parsed once and shared, which saves each resource a kilobyte and a third of the time that connecting
// takes.
type specCache struct {
	last  [4]atomic.Pointer[specPattern]
	count atomic.Uint32
}

// specPattern is a valid spec with its url cut out.
type specPattern struct {
	before, after []byte // the text around the url
	server        []byte // the url's text up to the start of its path; nil if it has no path
	spec          *spec
}

var urlPrefixPattern = regexp.MustCompile(`^"wss?://[\w.:-]+/`)

// maxCachedSpecSize is the size in bytes of the largest spec that is cached.
const maxCachedSpecSize = 64 << 10

// parse is like readSpec, but returns the url separately. The returned spec may be shared and must not be modified.
func (c *specCache) parse(raw []byte) (url string, shared *spec, err error) {
	for i := range c.last {
		if p := c.last[i].Load(); p != nil && len(raw) <= maxCachedSpecSize {
			if url, ok := p.match(raw); ok {
				return url, p.spec, nil
			}
		}
	}
	shared, err = readSpec(raw)
	url, shared.URL = shared.URL, ""
	if err == nil && url != "" && len(raw) <= maxCachedSpecSize {
		c.store(raw, shared)
	}
	return url, shared, err
}

// store caches a valid spec, provided that the position of its url in raw is unambiguous.
func (c *specCache) store(raw []byte, shared *spec) {
	members, ok := scan.Members(raw)
	if url := members["url"]; ok && bytes.Count(raw, url) == 1 {
		before, after, _ := bytes.Cut(bytes.Clone(raw), url)
		c.last[c.count.Add(1)%uint32(len(c.last))].Store(&specPattern{before, after, bytes.Clone(urlPrefixPattern.Find(url)), shared})
	}
}

// match reports whether raw is the pattern with a valid url inserted, and returns that url.
func (p *specPattern) match(raw []byte) (url string, ok bool) {
	raw, begins := bytes.CutPrefix(raw, p.before)
	raw, ends := bytes.CutSuffix(raw, p.after)
	switch {
	case !begins || !ends:
		return "", false
	case p.isSafeURL(raw):
		return string(raw[1 : len(raw)-1]), true
	case !utf8.Valid(raw) || json.Unmarshal(raw, &url) != nil:
		return "", false
	}
	return url, p.spec.checkOwnURL(url) == nil
}

// isSafeURL reports whether a JSON-quoted url is valid without further checks. It must name the pattern's server, and
// the rest may contain no character that is special to JSON, to secrets or to validation.
func (p *specPattern) isSafeURL(raw []byte) bool {
	path, same := bytes.CutPrefix(raw, p.server)
	path, ends := bytes.CutSuffix(path, []byte(`"`))
	return p.server != nil && same && ends && len(bytes.TrimLeft(path, safeURLChars)) == 0
}

const safeURLChars = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/?&=@,._-"
