package httppoll

import (
	"slices"
	"sort"
	"strconv"

	"github.com/drm-cluster/drm/resources/internal/paging"
)

// Without "id", an item has nothing but its content, and that may return: a door is open, locked, and open again. So
// the dedupe window is cut down to the last complete list, in the write that records the end of a pass. Equal items are
// numbered, which makes a further one new:
//
//	list       a b     a c     a b b     a b
//	keys       a b     a c     a b b-2   a b
//	delivered  a b     c       b b

// comparesLists reports whether polls forget the items that they no longer list. A spec with dedupe.ttl remembers them
// for that long. The events of a stream are no lists, and may be replayed.
func (s *spec) comparesLists() bool {
	return s.Emit == emitItems && s.ID.Empty() && s.Dedupe.TTL == 0
}

// copyID returns the id of the nth item with the given hash, from 1.
func copyID(hash string, n int) string {
	if n == 1 {
		return hash
	}
	return hash + "-" + strconv.Itoa(n)
}

// numberCopies numbers the equal items of p that have no id of their own. ids is not modified.
func (d *delivery) numberCopies(p *page, ids []string) []string {
	if pages := &d.spec.Pagination; pages.Type == paging.ByPage && pages.Next.Empty() {
		// Many servers answer a number beyond the last page with the last page, in a body that echoes the number.
		items := shortHash(ids...)
		p.overlaps, d.lastItems = p.overlaps || items == d.lastItems, items
	}
	counts, numbered := map[uint64]int{}, ids
	for i, hash := range ids {
		if !p.isNameless[i] {
			continue
		}
		key := hashKey(hash)
		if counts[key] == 0 && !p.overlaps {
			counts[key] = d.countCopies(hash, key)
		}
		if counts[key]++; counts[key] == 1 {
			continue
		}
		if &numbered[0] == &ids[0] { // most lists need no copy
			numbered = slices.Clone(ids)
		}
		numbered[i] = copyID(hash, counts[key])
		d.adoptLegacyCopy(key, numbered[i])
	}
	return numbered
}

// countCopies returns the number of items with the given hash and key on the earlier pages of the pass.
func (d *delivery) countCopies(hash string, key uint64) int {
	for _, key := range d.keys[d.indexed:] {
		if d.hasKey == nil {
			d.hasKey = map[uint64]bool{}
		}
		d.hasKey[key] = true
	}
	if d.indexed = len(d.keys); !d.hasKey[key] {
		return 0
	}
	return sort.Search(len(d.keys), func(n int) bool { return !d.hasKey[hashKey(copyID(hash, n+1))] })
}

// recordKey adds the key of a listed item to those of the pass. With a cursor, a pass may have any length, and only its
// last items can be listed again.
func (d *delivery) recordKey(key uint64) {
	if !d.spec.ID.Empty() || d.watermark != nil {
		return
	}
	if len(d.keys) >= maxListed {
		d.keys, d.hasKey, d.indexed = slices.Clone(d.keys[maxListed/2:]), nil, 0
	}
	d.keys = append(d.keys, key)
}

// forgetUnlisted forgets the items that the finished pass has not listed. Call it after the delivery, because it
// changes the ids of later messages. While messages wait, the stored cursor stays, so the items after it stay known too.
func (d *delivery) forgetUnlisted() {
	s := d.store
	if !d.spec.Cursor.Extract.Empty() && !d.feed.IsSettled(d.feed.Position()) {
		return
	}
	slices.Sort(d.keys)
	isUnlisted := func(key uint64) bool {
		_, found := slices.BinarySearch(d.keys, key)
		return !found
	}
	waiting := len(s.unsettled)
	s.unsettled = slices.DeleteFunc(s.unsettled, func(i queuedItem) bool { return isUnlisted(i.key) })
	if s.window.remove(isUnlisted) || len(s.unsettled) < waiting {
		s.window.base++
	}
}
