package server

import (
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/drm-cluster/drm/internal/text"
)

// rights are what somebody may do over HTTP; each is a bit.
type rights uint8

const (
	toRead    rights = 1 << iota // all that nodes tell of the cluster and its topics
	toPublish                    // events
	toOperate                    // retry, send, replay, drop, test
	toPut                        // create, change and remove resources

	// toDefault applies without an access file. It lacks toPut, because a spec can send the node's secrets anywhere.
	toDefault = toRead | toPublish | toOperate
	toNothing = rights(0)
)

// rightNames are in the order of the bits.
var rightNames = []string{"read", "publish", "operate", "put"}

func (r rights) String() string {
	var names []string
	for i, name := range rightNames {
		if r&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, ",")
}

func parseRights(words string) (r rights, err error) {
	for name := range strings.SplitSeq(words, ",") {
		i := slices.Index(rightNames, name)
		if i < 0 { // it may be a token in the wrong place, so it isn't repeated
			return 0, errors.New("its second word must be rights: read, publish, operate and put, with commas and no spaces between them")
		}
		r |= 1 << i
	}
	return r, nil
}

// Names that mean something in a file of rights.
const (
	anonymous = "anonymous" // whoever shows no credentials
	nodes     = "nodes"     // by whose token nodes call each other
)

// entry is a line of such a file. Without a token it is about the client certificate of that name.
type entry struct {
	name   string
	may    rights
	token  string
	digest [sha256.Size]byte // of the token
}

// minToken is the least length of a token: 16 characters in base64 are 96 bits.
const minToken = 16

// placeholder matches a token that a shell, a template or a person should have replaced. Most forms must span the whole
// token, so that generated passwords with punctuation stay valid.
var placeholder = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(strings.Join([]string{
		`\$\{[\w.:/-]{3}.*\}|\$\{\w+\}|\$\([\w./ -]+\)|\{\{.*\}\}`,       // anywhere: ${X}, $(cmd), {{ x }}
		`\$[A-Z][A-Z_]{4}|%[A-Z][A-Z_]{3,}%|<([a-z_-]{5,}|[A-Z_-]{5,})>`, // anywhere: $TOKEN, %TOKEN%, <token>
		`^["']?(\$+(env:)?[A-Za-z_]\w*|\$+[{(].*[})]|\x60.*\x60|<.*>|[#%]?\{.*\}#?|\(\(.*\)\)|\[.*\]|%\(\w+\)s|%+[\w.-]+%+|@+[\w.-]+@+|__[A-Z0-9_]+__)["']?$`,
		`^["']?(ENC\[|op://|vault:|ref\+\w+://)`, // unresolved references of secret managers
		`(?i:(change|replace)[_-]?me|replace[_-]with|token[_-](goes[_-])?here)`,
	}, "|"))
})

// roster is who may do what.
type roster []entry

// readRoster reads a file of lines such as "shop publish TOKEN"; those that begin with # are comments.
func readRoster(path string) (roster, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	clean, err := text.UTF8(raw)
	if err != nil {
		return nil, fmt.Errorf("%s %w", path, err)
	}
	var all roster
	for n, line := range strings.Split(string(clean), "\n") {
		words := strings.Fields(line)
		if len(words) == 0 || words[0][0] == '#' {
			continue
		}
		e, err := readEntry(words)
		if err == nil && slices.ContainsFunc(all, func(o entry) bool { return o.token == e.token && (e.token != "" || o.name == e.name) }) {
			err = errors.New("a line before has the same token, or the same name and no token either")
		}
		if err != nil {
			return nil, fmt.Errorf("%s, line %d: %w", path, n+1, err)
		}
		all = append(all, e)
	}
	return all, nil
}

// readEntry reads the words of a line. Errors repeat none of them: a token may be in any place.
func readEntry(words []string) (e entry, err error) {
	if len(words) > 2 && placeholder().MatchString(strings.Join(words[2:], " ")) {
		return e, errors.New("its token is an unfilled placeholder, and nothing is expanded in this file; write the token itself: openssl rand -base64 24 makes one")
	}
	if len(words) < 2 || len(words) > 3 {
		return e, fmt.Errorf("it has %d words; write NAME RIGHTS TOKEN, or NAME RIGHTS for a client certificate", len(words))
	}
	e.name = words[0]
	if e.may, err = parseRights(words[1]); err != nil || len(words) == 2 {
		return e, err
	}
	if e.name == nodes {
		e.may |= toRead // they ask each other, and each knows all of the cluster anyway
	}
	e.token = words[2]
	e.digest = sha256.Sum256([]byte(e.token))
	switch {
	case e.name == anonymous:
		return e, errors.New("who is anonymous has no token; leave it out")
	case len(e.token) < minToken:
		return e, fmt.Errorf("its token is shorter than %d characters; openssl rand -base64 24 makes one", minToken)
	}
	return e, nil
}

// byToken finds whose token it is. How long that takes says nothing of any.
func (r roster) byToken(token string) (found entry, ok bool) {
	digest := sha256.Sum256([]byte(token))
	for _, e := range r {
		if subtle.ConstantTimeCompare(digest[:], e.digest[:]) == 1 && e.token != "" {
			found, ok = e, true
		}
	}
	return found, ok
}

// byName finds the line without a token that is about one of some names.
func (r roster) byName(names ...string) (entry, bool) {
	i := slices.IndexFunc(r, func(e entry) bool { return e.token == "" && slices.Contains(names, e.name) })
	if i < 0 {
		return entry{}, false
	}
	return r[i], true
}
