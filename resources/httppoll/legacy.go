package httppoll

import (
	"bytes"
	"cmp"
	"slices"

	"golang.org/x/net/html/charset"

	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/polling"
)

// Earlier releases read some bodies differently, and so stored other ids and hashes for them. To deliver nothing again,
// a poll also reads a page by their rules while the stored state has something of theirs.
//
// Up to 0.3, releases read XML as with xmlRules.legacy. Their state is recognised by a record without OwnFrom and
// Reading. Up to 0.7, releases chose a charset by rules of their own; see listLegacyTexts.

// The releases by whose rules rereadPage reads.
const (
	release02 = iota // and earlier ones, which stored no hashVersion
	release03
	release07 // from 0.4
)

// hashVersion is the version of the rules by which ids and hashes are made. A record without it was written by a
// release that ignored XML namespaces, guessed encodings as for HTML, and hashed all bodies as JSON or as bytes. The
// next complete poll recognises such ids and hashes too, and replaces them.
const hashVersion = 2

// countingVersion follows hashVersion. Up to 0.7, equal items without an id counted as one, so the first complete poll
// can't tell which copies of a known item are new, and delivers none.
const countingVersion = 3

// adoptLegacyCopy makes the copy with the given id known if an earlier release has remembered the first, which has key.
func (d *delivery) adoptLegacyCopy(key uint64, id string) {
	if _, isKnown := d.known[key]; isKnown && d.record.Hashes < countingVersion && d.watermark == nil && !d.isKnown(id) {
		d.known[hashKey(id)] = true
	}
}

// upgradeRecord prepares a loaded record that an earlier release may have written.
func (s *store) upgradeRecord() {
	if s.record.OwnFrom == 0 {
		s.record.OwnFrom = s.window.nextNumber()
	}
	if s.record.Hashes < countingVersion && s.spec.Emit == emitItems && s.spec.ID.Empty() {
		s.record.Validators = polling.Validators{} // the copies are counted now, and not when the list has changed
	}
}

// legacySpec returns the spec with the earlier rules for hashes.
func (s *spec) legacySpec() *spec {
	legacy := *s
	legacy.Format = formatJSON
	return &legacy
}

// listLegacyTexts returns the different texts that a release may have read in p, today's first. Up to 0.7, UTF-8 and an
// XML declaration could overrule the content type, and a byte order mark the spec. Up to 0.3, a browser's choice could.
func (s *spec) listLegacyTexts(p *page, release int) [][]byte {
	marked, body := cutMark(p.source.Body)
	labels := []string{"utf-8", cmp.Or(marked, s.declaredCharset(body))}
	if release < release07 {
		_, label, _ := charset.DetermineEncoding(p.source.Body, p.source.Header.Get("Content-Type"))
		labels = append(labels, label)
	}
	texts := [][]byte{p.body}
	for _, label := range labels {
		text, _ := convertCharset(body, label) // those releases accepted invalid bytes
		if !slices.ContainsFunc(texts, func(other []byte) bool { return bytes.Equal(other, text) }) {
			texts = append(texts, text)
		}
	}
	return texts
}

// rereadPage returns each way in which a release may have read p, other than today's.
func (s *spec) rereadPage(p *page, release int) (pages []*page) {
	for i, text := range s.listLegacyTexts(p, release) {
		old := &page{pageEnv: p.pageEnv, source: p.source, sum: p.sum, body: text}
		var err error
		switch {
		case s.Format == formatXML && release == release02:
			old.Data, err = readXML(text, xmlRules{group: groupByLocalName, legacy: true, maxBody: int(s.MaxBody)})
		case s.Format == formatXML && release == release03:
			old.Data, err = readXML(text, xmlRules{group: groupByNamespace, legacy: true, maxBody: int(s.MaxBody)})
		case i == 0:
			continue
		default:
			old.Data, err = s.parseBody(old)
		}
		if err == nil || s.Format == formatJSON { // the default format accepts any body
			pages = append(pages, old)
		}
	}
	return pages
}

// hasLegacyContent reports whether an earlier release wrote the record, and would find no change in p.
func (d *delivery) hasLegacyContent(p *page) bool {
	s, release := d.spec, release03
	switch {
	case d.record.Print == "", d.record.Reading != "" && d.record.Hashes >= countingVersion:
		return false
	case d.record.Reading != "":
		release = release07
	case d.record.Hashes < hashVersion:
		s, release = s.legacySpec(), release02
	}
	return slices.ContainsFunc(append(s.rereadPage(p, release), p), func(old *page) bool {
		raw, content, err := s.hashBody(old)
		return err == nil && (cmp.Or(d.record.Reading, d.record.Content) == content || release == release02 && d.record.Print == raw)
	})
}

// legacyItem is the id and the hash that an earlier release gave to an item.
type legacyItem struct{ id, hash string }

// listLegacyItems returns the items of p by each of the earlier rules that the dedupe window may have keys of. It omits
// rules by which the page has another number of items.
func (d *delivery) listLegacyItems(p *page) (lists [][]legacyItem) {
	add := func(release int, s *spec) {
		for _, old := range d.spec.rereadPage(p, release) {
			lists = append(lists, d.identifyLegacyItems(old, s))
		}
	}
	segments := d.store.window.segments
	if len(segments) > 0 && d.record.Hashes < countingVersion && d.watermark == nil {
		add(release07, d.spec)
	}
	if len(segments) > 0 && segments[0].number < d.record.OwnFrom {
		add(release03, d.spec)
		if d.record.Hashes < hashVersion {
			add(release02, d.spec.legacySpec())
		}
	}
	return slices.DeleteFunc(lists, func(items []legacyItem) bool { return len(items) != len(p.Items) })
}

// identifyLegacyItems returns the items of a result of rereadPage, identified by the rules of s, or nil if that fails.
func (d *delivery) identifyLegacyItems(old *page, s *spec) (items []legacyItem) {
	var err error
	if old.Items, err = d.spec.listItems(old); err != nil {
		return nil
	}
	old.ids = make([]string, len(old.Items))
	for i, item := range old.Items {
		old.ids[i], _ = pipeline.EvaluateID(s.ID, old.makeItemEnv(item)) // only failures on today's reading concern the user
	}
	if s.hashNamelessItems(old) != nil {
		return nil
	}
	hashes, shared := map[string]string{}, map[string]bool{}
	for i, id := range old.ids {
		hash, _ := s.hashValue(old.Items[i]) // an empty hash matches no key
		shared[id] = shared[id] || hashes[id] != "" && hashes[id] != hash
		hashes[id], items = hash, append(items, legacyItem{id, hash})
	}
	for i, item := range items { // as in separateIDs, but without its warning and its writes
		if _, wasShared := d.known[sharedIDKey(hashKey(item.id))]; item.hash != "" && (wasShared || shared[item.id]) {
			items[i].id = pipeline.AddSuffix(item.id, item.hash)
		}
	}
	return items
}

// adoptLegacyItem makes the item with the given id known if an earlier release has remembered it as old. Each old key
// is adopted only once, because "Version <b>1</b>" and "Version <b>2</b>" both had the id "Version".
func (d *delivery) adoptLegacyItem(old legacyItem, item any, id string) {
	oldKey, key := old.id, id
	if !d.isKnown(oldKey) && d.spec.SkipExisting {
		hash, _ := d.spec.hashValue(item) // chooseKey handles the error
		oldKey, key = skippedKey(old.id, old.hash), skippedKey(id, hash)
	}
	if adopted := oldKey + "\x00adopted"; d.isKnown(oldKey) && !d.isKnown(key) && !d.isKnown(adopted) {
		d.known[hashKey(key)], d.known[hashKey(adopted)] = true, false
		d.refresh = append(d.refresh, hashKey(adopted))
	}
}

// groupByLocalName is the earlier form of groupByNamespace, which ignored namespaces.
func groupByLocalName(nodes []xmlNode, _ string) map[string]any {
	members := map[string]any{}
	for _, n := range nodes {
		if n.marker != "" {
			members[n.marker+n.name] = n.value
		} else {
			addMember(members, n.name, n.value)
		}
	}
	return members
}
