package server

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/base/text"
)

// Names with a special meaning in the access file.
const (
	anonymousName = "anonymous" // clients without credentials
	nodesName     = "nodes"     // its token authenticates nodes to each other
)

// accessEntry is one line of the access file. Without a token, it applies to the client certificate with that name.
type accessEntry struct {
	name        string
	permissions permissions
	token       string
	digest      [sha256.Size]byte // SHA-256 of token
}

// minTokenLength is the minimum length of a token: 16 base64 characters are 96 bits.
const minTokenLength = 16

// placeholder matches a token that a shell, a template or a person should have replaced. Most forms must span the whole
// token, so that generated passwords with punctuation stay valid.
var placeholder = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(strings.Join([]string{
		`\$\{[\w.:/-]{3}.*\}|\$\{\w+\}|\$\([\w./ -]+\)|\{\{.*\}\}`,       // anywhere: ${X}, $(cmd), {{ x }}
		`\$[A-Z][A-Z_]{4}|%[A-Z][A-Z_]{3,}%|<([a-z_-]{5,}|[A-Z_-]{5,})>`, // anywhere: $TOKEN, %TOKEN%, <token>
		`^["']?(\$+(env:)?[A-Za-z_]\w*|\$+[{(].*[})]|\x60.*\x60|<.*>|[#%]?\{.*\}#?|\(\(.*\)\)|\[.*\]|%\(\w+\)s|%+[\w.-]+%+|@+[\w.-]+@+|__[A-Z0-9_]+__)["']?$`,
		`^["']?(ENC\[|op://|vault:|ref\+\w+://)`, // unresolved references of secret managers
		`^/(run|etc|var|home|opt|mnt)/`,          // the path of a file with the token
		`(?i:(change|replace)[_-]?me|replace[_-]with|token[_-](goes[_-])?here)`,
	}, "|"))
})

// accessList is the parsed access file.
type accessList []accessEntry

// accessFile follows the access file. Only the valid lines that are in the file now count, so that neither a typo nor a
// deletion keeps a revoked token alive. It is safe for concurrent use. A nil *accessFile has no entries.
type accessFile struct {
	*certs.Reloader[accessState]
	log *slog.Logger
}

// accessState is one version of the access file.
type accessState struct {
	entries accessList
	err     error // why some or all lines don't count
}

const (
	// rewriteGrace is how long the access file may be empty or missing before that revokes every token.
	rewriteGrace  = 250 * time.Millisecond
	badAccessFile = "only the valid lines of the access file count"
)

// openAccessFile loads the access file. It fails unless the file has entries, and all of its lines are valid.
func openAccessFile(path string, log *slog.Logger) (*accessFile, error) {
	var last accessState
	reloader, _ := certs.NewReloader(func() (accessState, error) { // never fails, which would keep the last version
		entries, err := readAccessFile(path, log)
		if len(entries) == 0 && len(last.entries) > 0 { // an editor may have truncated or renamed the file to rewrite it
			time.Sleep(rewriteGrace)
			entries, err = readAccessFile(path, log)
		}
		last = accessState{entries, err}
		return last, nil
	}, path)
	switch {
	case last.err != nil:
		return nil, fmt.Errorf("read the access file: %w", last.err)
	case len(last.entries) == 0:
		return nil, fmt.Errorf("the access file %s has no entries; write lines of NAME PERMISSIONS TOKEN, such as \"shop publish …\"", path)
	}
	return &accessFile{reloader, log}, nil
}

// current returns the present version of the file, and logs a change.
func (f *accessFile) current() accessState {
	if f == nil {
		return accessState{}
	}
	changed, _ := f.ReloadIfChanged()
	if _, unread := errors.AsType[*fs.PathError](f.Value().err); unread && !changed {
		_ = f.Reload() // the cause, such as the file's owner or a lack of descriptors, can end without a write
	}
	state := f.Value()
	if changed && state.err != nil {
		f.log.Error(badAccessFile, "valid", len(state.entries), "err", state.err)
	} else if changed {
		f.log.Info("files of the HTTP port have changed", "files", f.Files())
	}
	return state
}

// readAccessFile parses a file of lines such as "shop publish TOKEN". A word that begins with # starts a comment. It
// returns the valid lines, and the error of the first invalid one.
func readAccessFile(path string, log *slog.Logger) (all accessList, invalid error) {
	lines, err := text.ReadLines(path)
	if err != nil {
		return nil, err
	}
	for n, line := range lines {
		words := strings.Fields(line)
		if comment := slices.IndexFunc(words, isCommentStart); comment >= 0 {
			if comment == 2 && len(words) == 3 && len(words[2]) >= minTokenLength {
				log.Warn("a line of the access file has a comment in place of a token; a token can't begin with #", "file", path, "line", n+1)
			}
			words = words[:comment]
		}
		if len(words) == 0 || words[0][0] == '#' {
			continue
		}
		e, err := parseAccessEntry(words)
		if err == nil && slices.ContainsFunc(all, func(o accessEntry) bool { return o.token == e.token && (e.token != "" || o.name == e.name) }) {
			err = errors.New("an earlier line has the same token, or the same name and no token either")
		}
		if err != nil {
			invalid = cmp.Or(invalid, fmt.Errorf("%s, line %d: %w", path, n+1, err))
			continue
		}
		all = append(all, e)
	}
	return all, invalid
}

// isCommentStart reports whether a word begins a comment. #{TOKEN}# is a placeholder, which must be reported.
func isCommentStart(word string) bool { return word[0] == '#' && !strings.HasPrefix(word, "#{") }

// isInvisible reports whether r can't be seen in an editor. Such characters are often copied along with a token.
func isInvisible(r rune) bool {
	return !unicode.IsPrint(r) || unicode.In(r, unicode.Other_Default_Ignorable_Code_Point, unicode.Variation_Selector)
}

// quotedWord matches a word in quotes, which may be followed by a comma or semicolon, or with a typographic quote.
var quotedWord = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile("^[\"'`].*[\"'`][,;]?$|[\\p{Pi}\\p{Pf}„‚]")
})

// parseAccessEntry parses the words of one line. Errors quote none of them, because any word may be a token.
func parseAccessEntry(words []string) (e accessEntry, err error) {
	if len(words) > 2 && placeholder().MatchString(strings.Join(words[2:], " ")) {
		return e, errors.New("its token is an unfilled placeholder, and nothing is expanded in this file; write the token itself: openssl rand -base64 24 makes one")
	}
	if len(words) < 2 || len(words) > 3 {
		return e, fmt.Errorf("it has %d words; write NAME PERMISSIONS TOKEN, or NAME PERMISSIONS for a client certificate", len(words))
	}
	if err := checkCredential(words); err != nil {
		return e, err
	}
	e.name = words[0]
	e.permissions, err = parsePermissions(words[1])
	if err != nil || len(words) == 2 {
		return e, err
	}
	if e.name == nodesName {
		e.permissions |= permRead // nodes query each other, and each knows the whole cluster anyway
	}
	e.token = words[2]
	e.digest = sha256.Sum256([]byte(e.token))
	switch {
	case e.name == anonymousName:
		return e, errors.New("the name anonymous takes no token; remove the token")
	case len(e.token) < minTokenLength:
		return e, fmt.Errorf("its token is shorter than %d characters; openssl rand -base64 24 makes one", minTokenLength)
	}
	return e, nil
}

// checkCredential returns an error if the word that identifies a client, which is the token or else the name, has
// characters that its author can't have meant.
func checkCredential(words []string) error {
	role, word := "name", words[0]
	if len(words) == 3 {
		role, word = "token", words[2]
	}
	if at := strings.IndexFunc(word, isInvisible); at >= 0 {
		return fmt.Errorf("its %s contains the invisible character %U; remove it", role, []rune(word[at:])[0])
	}
	if quotedWord().MatchString(word) {
		return fmt.Errorf("its %s is in quotes, which would be a part of it; remove them", role)
	}
	return nil
}

// findByToken returns the entry with the given token. It compares in constant time.
func (l accessList) findByToken(token string) (found accessEntry, ok bool) {
	digest := sha256.Sum256([]byte(token))
	for _, e := range l {
		if subtle.ConstantTimeCompare(digest[:], e.digest[:]) == 1 && e.token != "" {
			found, ok = e, true
		}
	}
	return found, ok
}

// findByName returns the first entry without a token whose name is one of names.
func (l accessList) findByName(names ...string) (accessEntry, bool) {
	i := slices.IndexFunc(l, func(e accessEntry) bool { return e.token == "" && slices.Contains(names, e.name) })
	if i < 0 {
		return accessEntry{}, false
	}
	return l[i], true
}
