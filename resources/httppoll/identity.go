package httppoll

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"slices"

	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/polling"
)

// hashKey returns the 64-bit hash under which an id is remembered.
func hashKey(id string) uint64 {
	sum := sha256.Sum256([]byte(id))
	return binary.BigEndian.Uint64(sum[:])
}

// identifyItems sets p.ids and p.isNameless. An item without an id of its own is identified by its hash.
func (d *delivery) identifyItems(p *page) (err error) {
	if p.ids, err = d.spec.IdentifyItems(d.feed, p.makeItemEnv(nil), p.Items, len(p.body)); err != nil {
		return err
	}
	p.isNameless = make([]bool, len(p.ids))
	for i, id := range p.ids {
		p.isNameless[i] = id == ""
	}
	return d.spec.hashNamelessItems(p)
}

// hashNamelessItems replaces each empty element of p.ids with the hash of its item.
func (s *spec) hashNamelessItems(p *page) (err error) {
	for i := 0; i < len(p.ids) && err == nil; i++ {
		if p.ids[i] == "" {
			p.ids[i], err = s.hashValue(p.Items[i])
		}
	}
	return err
}

// sharedIDKey returns the key under which the window remembers that different items have had the id with the given key.
func sharedIDKey(key uint64) uint64 { return ^key }

// skippedKey returns the key of an item that skip_existing has skipped and the filter has rejected; see chooseKey.
func skippedKey(id, hash string) string { return id + "\x00" + hash }

// separateIDs returns the ids of p's items, with a suffix on those that different items have or have had. The window
// remembers such an id, because the next response may list only one of its items.
func (d *delivery) separateIDs(p *page) []string {
	if d.spec.ID.Empty() {
		return p.ids
	}
	hash := func(i int) string {
		hash, err := d.spec.hashValue(p.Items[i])
		if err != nil {
			return pipeline.HashValue(p.Items[i])
		}
		return hash
	}
	ids := d.feed.SeparateIDs(p.ids, hash)
	for i, id := range p.ids {
		key := sharedIDKey(hashKey(id))
		needsRefresh, wasShared := d.known[key]
		if !wasShared && ids[i] == id {
			continue
		}
		if &ids[0] == &p.ids[0] { // most lists need no copy
			ids = slices.Clone(ids)
		}
		ids[i] = pipeline.AddSuffix(id, hash(i))
		d.sharedIDs++
		if !wasShared || needsRefresh {
			d.known[key], d.refresh = false, append(d.refresh, key)
		}
	}
	return ids
}

// hashValue returns a hash of v without the members that hash_ignore names.
func (s *spec) hashValue(v any) (string, error) {
	if len(s.HashIgnore) == 0 {
		return pipeline.HashValue(v), nil
	}
	return pipeline.HashWithout(v, ignoredMembers{s.HashIgnore, s.Format == formatXML || s.Format != formatJSON && !s.listsItems()})
}

// hashBody returns two hashes of a body: of its bytes, and of its parsed content, by which changes are detected.
// Neither covers the members that hash_ignore names.
func (s *spec) hashBody(p *page) (raw, content string, err error) {
	raw = hex.EncodeToString(p.sum[:16])
	value := p.Data
	if s.Format == formatJSON {
		if value, err = s.parseJSON(p.body); err != nil {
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
func (r *round) isRepeat(resp *polling.Response, sum [sha256.Size]byte) bool {
	s := r.spec
	if s.Emit != emitChanged || s.Pagination.Type != paging.None || !s.Items.Empty() || !s.Cursor.Extract.Empty() || !s.Error.Empty() {
		return false
	}
	return r.poller.lastBody == hashedBody{sum, resp.Header.Get("Content-Type"), r.record.Reading}
}
