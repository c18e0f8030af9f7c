package httppoll

import (
	"errors"
	"fmt"
)

// take queues the messages for a page.
func (r *round) take(p *page) error {
	switch {
	case p.blank && !r.spec.Cursor.Extract.Empty(): // nothing since the cursor
	case r.spec.Emit == emitItems:
		return r.takeItems(p)
	case r.spec.Emit == emitChanged:
		return r.takeChange(p)
	case !p.repeated && !r.isExisting(p):
		r.message(p, p.Data, p.body, fmt.Sprintf("%d-%d", r.claim.Epoch, r.seq+1))
	}
	return nil
}

// isExisting reports whether unknown content at this point of a page is to be skipped. When the first pass is resumed,
// such content is new if the page was read before, or if it precedes all known items.
func (r *round) isExisting(p *page) bool {
	return r.record.Skipping && r.anchored && p.Page > r.record.PagesRead
}

func (r *round) takeChange(p *page) error {
	raw, content, err := r.spec.hashBody(p)
	if err != nil {
		return err
	}
	if len(r.spec.HashIgnore) > 0 && r.spec.Format == formatJSON && p.original == nil && !p.blank {
		r.spoil(errors.New("hash_ignore has no effect, because the body is not JSON; set format"))
	}
	same := r.record.Content == content
	if !same && r.record.Hashes < hashVersion {
		oldRaw, oldContent, err := r.spec.legacySpec().hashBody(p)
		same = err == nil && (r.record.Content == oldContent || r.record.Print == oldRaw)
	}
	r.record.Content = content
	if same {
		return nil
	}
	r.record.Print = raw
	if !r.isExisting(p) {
		r.record.Changes++
		r.message(p, p.Data, p.body, fmt.Sprintf("%d-%s", r.record.Changes, raw))
	}
	return nil
}

func (r *round) takeItems(p *page) error {
	r.loadKnown()
	if len(p.ids) > 0 {
		r.record.idProblem = p.idProblem
		r.spoil(p.idProblem)
	}
	var legacy []string
	if r.record.Hashes < hashVersion && r.spec.Format == formatXML {
		legacy = r.spec.legacyIDs(p)
	}
	for i, item := range p.Items {
		name := brief(r.chooseKey(p, item, p.ids[i]))
		again, old := r.known[name]
		r.anchored = r.anchored || old
		switch {
		case old && !again:
		case again, r.isExisting(p), legacy != nil && r.isKnown(legacy[i]):
			r.again = append(r.again, name)
		case r.message(p, item, nil, p.ids[i]):
			r.items = append(r.items, name)
		default:
			continue // it may be wanted when it is listed again
		}
		r.known[name] = false
		r.listed++
		if len(r.items)+len(r.again) >= atOnce {
			if err := r.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

// chooseKey returns the key under which an item is remembered: normally its id. An existing item that the filter
// rejects is remembered by its hash, so that it is delivered when the item changes, but not when the filter does.
func (r *round) chooseKey(p *page, item any, id string) string {
	if !r.spec.SkipExisting || r.isKnown(id) {
		return id
	}
	hash, err := r.spec.hashValue(item)
	if err != nil {
		return id
	}
	key := id + "\x00" + hash
	if r.isKnown(key) {
		return key
	}
	if r.isExisting(p) {
		if wanted, _ := r.spec.Wants(thing{p.nameless(item), id}); !wanted {
			return key
		}
	}
	return id
}

func (r *round) loadKnown() {
	if r.known == nil {
		r.known = r.window.known(r.began)
	}
}

func (r *round) isKnown(key string) bool {
	r.loadKnown()
	_, known := r.known[brief(key)]
	return known
}
