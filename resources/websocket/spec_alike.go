package websocket

import (
	"bytes"
	"encoding/json"
	"regexp"
	"sync/atomic"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/scan"
)

// alikeSpecs reads specs, and remembers the last few. Most of thousands of resources differ only in their url: all else
// is then read once and shared, where it would take each of them a kilobyte, and a third as long as connecting does.
type alikeSpecs struct {
	last  [4]atomic.Pointer[pattern]
	count atomic.Uint32
}

// pattern is a good spec without its url.
type pattern struct {
	before, after []byte // the text around the url
	server        []byte // the text of the url until its path has begun; nil: it has none
	spec          *spec
}

var untilPath = regexp.MustCompile(`^"wss?://[\w.:-]+/`)

// longestAlike is how many bytes a spec may have to be remembered.
const longestAlike = 64 << 10

// read does as readSpec, but returns the url apart from the rest, which must not be changed.
func (a *alikeSpecs) read(raw []byte) (url string, rest *spec, err error) {
	for i := range a.last {
		if p := a.last[i].Load(); p != nil && len(raw) <= longestAlike {
			if url, ok := p.match(raw); ok {
				return url, p.spec, nil
			}
		}
	}
	rest, err = readSpec(raw)
	url, rest.URL = rest.URL, ""
	if err == nil && url != "" && len(raw) <= longestAlike {
		a.remember(raw, rest)
	}
	return url, rest, err
}

// remember keeps a good spec, if it is certain where in the text its url is.
func (a *alikeSpecs) remember(raw []byte, rest *spec) {
	members, ok := scan.Members(raw)
	if url := members["url"]; ok && bytes.Count(raw, url) == 1 {
		before, after, _ := bytes.Cut(bytes.Clone(raw), url)
		a.last[a.count.Add(1)%uint32(len(a.last))].Store(&pattern{before, after, bytes.Clone(untilPath.Find(url)), rest})
	}
}

// match returns the url of a spec that is the pattern with a good url in it.
func (p *pattern) match(raw []byte) (url string, ok bool) {
	raw, begins := bytes.CutPrefix(raw, p.before)
	raw, ends := bytes.CutSuffix(raw, p.after)
	switch {
	case !begins || !ends:
		return "", false
	case p.isPlainOnServer(raw):
		return string(raw[1 : len(raw)-1]), true
	case !utf8.Valid(raw) || json.Unmarshal(raw, &url) != nil:
		return "", false
	}
	return url, p.spec.checkOwnURL(url) == nil
}

// isPlainOnServer tells of a url, as JSON has it, that is good for certain: it names the pattern's server, and goes on
// with characters of which none means anything to JSON, to secrets or to the checks.
func (p *pattern) isPlainOnServer(raw []byte) bool {
	path, same := bytes.CutPrefix(raw, p.server)
	path, ends := bytes.CutSuffix(path, []byte(`"`))
	return p.server != nil && same && ends && len(bytes.TrimLeft(path, plainInURL)) == 0
}

const plainInURL = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/?&=@,._-"
