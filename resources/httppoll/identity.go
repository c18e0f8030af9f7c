package httppoll

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/feed/pipeline"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
)

// hashKey returns the 64-bit hash under which an id is remembered.
func hashKey(id string) uint64 {
	sum := sha256.Sum256([]byte(id))
	return binary.BigEndian.Uint64(sum[:])
}

// identifyItems sets p.ids. It also sets p.idProblem if the expression "id" fails or seems to be misspelled.
func (s *spec) identifyItems(p *page) error {
	p.ids = make([]string, len(p.Items))
	found := s.ID.Empty() || len(p.Items) == 0
	for i, item := range p.Items {
		id, err := pipeline.EvaluateID(s.ID, p.itemEnv(item))
		if err != nil && p.idProblem == nil {
			p.idProblem = fmt.Errorf("%w; the item is identified by its hash", err)
		}
		found = found || id != "" && !strings.Contains(id, pipeline.NilText)
		if id == "" {
			if id, err = s.hashValue(item); err != nil {
				return err
			}
		}
		p.ids[i] = id
	}
	if !found {
		p.idProblem = cmp.Or(p.idProblem, fmt.Errorf("evaluate id: %s names a member that no item of page %d has; check the spelling", s.ID, p.Page))
	}
	return nil
}

// sharedIDKey returns the key under which the window remembers that different items have had the id with the given key.
func sharedIDKey(key uint64) uint64 { return ^key }

// skippedKey returns the key of an item that skip_existing has skipped and the filter has rejected; see chooseKey.
func skippedKey(id, hash string) string { return id + "\x00" + hash }

// separateIDs returns the ids of p's items, with a suffix on those that different items have or have had. The window
// remembers such an id, because the next response may list only one of its items.
func (r *round) separateIDs(p *page) []string {
	if r.spec.ID.Empty() {
		return p.ids
	}
	hash := func(i int) string {
		hash, err := r.spec.hashValue(p.Items[i])
		if err != nil {
			return pipeline.HashValue(p.Items[i])
		}
		return hash
	}
	ids := slices.Clone(r.feed.SeparateIDs(p.ids, hash))
	for i, id := range p.ids {
		key := sharedIDKey(hashKey(id))
		needsRefresh, wasShared := r.known[key]
		if !wasShared && ids[i] == id {
			continue
		}
		ids[i] = pipeline.AddSuffix(id, hash(i))
		if !wasShared || needsRefresh {
			r.known[key], r.refresh = false, append(r.refresh, key)
		}
	}
	return ids
}

// hashValue returns a hash of v without the members that hash_ignore names.
func (s *spec) hashValue(v any) (string, error) {
	if len(s.HashIgnore) > 0 {
		copied, err := resources.EncodeJSON(v)
		if err == nil {
			v, err = resources.ParseExact(copied)
		}
		if err != nil {
			return "", err
		}
		for _, path := range s.HashIgnore {
			path.removeFrom(v, s.Format == formatXML || s.Format != formatJSON && s.Emit != emitItems)
		}
	}
	return pipeline.HashValue(v), nil
}

// hashBody returns two hashes of a body: of its bytes, and of its parsed content, by which changes are detected.
// Neither covers the members that hash_ignore names.
func (s *spec) hashBody(p *page) (raw, content string, err error) {
	raw = hex.EncodeToString(p.sum[:16])
	value := p.Data
	if s.Format == formatJSON {
		if value, err = resources.ParseExact(p.body); err != nil {
			return raw, raw, nil // any text may be polled for changes
		}
	}
	content, err = s.hashValue(value)
	if len(s.HashIgnore) > 0 {
		raw = content
	}
	return raw, content, err
}

// hashedBody records that a body with certain bytes has a certain content.
type hashedBody struct {
	sum         [sha256.Size]byte
	contentType string // names the charset
	content     string // see hashBody
}

// isRepeat reports whether a response can have no effect, because its bytes are known to have the recorded content. That
// is never so if the spec uses a page for more than its changes, because those expressions also see status and headers.
func (r *round) isRepeat(a *pull.Answer, sum [sha256.Size]byte) bool {
	s := r.spec
	if s.Emit != emitChanged || s.Pagination.Type != pagesNone || !s.Items.Empty() || !s.Cursor.Extract.Empty() || !s.Error.Empty() {
		return false
	}
	return r.lastBody == hashedBody{sum, a.Header.Get("Content-Type"), r.record.Reading}
}
