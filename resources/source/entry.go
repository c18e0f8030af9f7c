package source

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/polling"
)

// desiredSpec is the spec that the list gives a resource, or the reason why its entry is invalid.
type desiredSpec struct {
	spec []byte
	err  error

	page     int    // that lists the entry
	entrySum digest // of the entry
}

// desiredSet is the parsed list: the resources that should exist. Only the first few entries without a usable id are
// kept, because a wrong URL may list millions.
type desiredSet struct {
	specs          map[cluster.Key]desiredSpec
	entries        int
	invalidIDs     []problem // the first maxInvalidIDs entries without a usable id
	moreInvalidIDs int       // the number of further such entries
	size           int64     // an estimate of the memory, in bytes
	paging.Listing
}

const (
	maxInvalidIDs = 10
	entryOverhead = 128 // the bytes that an element of desiredSet.specs takes beside its id and spec
)

// maxListSize returns the limit of desiredSet.size.
func (s *spec) maxListSize() int64 {
	return maxListGrowth * int64(max(s.MaxBody, polling.Defaults().MaxBody))
}

// addPage adds the entries of the next page, and reports whether there was room for all. The expression "spec" can make
// gigabytes of one page.
func (d *desiredSet) addPage(s *spec, entries []any) (isComplete bool) {
	d.Pages++
	for _, entry := range entries {
		if d.size > s.maxListSize() {
			return false
		}
		raw, _ := scan.EncodeJSON(entry) // after an error it is empty, and so an entry without an id
		d.add(s, raw)
	}
	return true
}

// add parses one entry and adds it to the set. An entry without a usable id is reported by its position. Entries with
// the same id and different specs are all rejected.
func (d *desiredSet) add(s *spec, entry json.RawMessage) {
	d.entries++
	id, spec, err := s.parseEntry(entry)
	d.HasMissingID = d.HasMissingID || id == ""
	if idErr := cluster.CheckID(id); idErr != nil {
		if len(d.invalidIDs) == maxInvalidIDs {
			d.moreInvalidIDs++
			return
		}
		d.invalidIDs = append(d.invalidIDs, problem{cluster.Key{Kind: s.Kind, ID: fmt.Sprintf("entry %d", d.entries)}, cmp.Or(err, idErr)})
		return
	}
	k := cluster.Key{Kind: s.Kind, ID: id}
	desired := desiredSpec{spec: spec, err: err, page: d.Pages, entrySum: digestOf(entry)}
	before, twice := d.specs[k]
	if twice && (err != nil || before.err != nil || !control.IsSameSpec(s.Kind, before.spec, spec, nil)) {
		desired.spec, desired.err = nil, errors.New("the id is listed twice, with different specs")
	}
	d.HasOverlap = d.HasOverlap || twice && before.page != d.Pages && before.entrySum == desired.entrySum
	d.AddID(id)
	d.size += int64(entryOverhead + len(id) + len(spec))
	d.specs[k] = desired
}

// parseEntry returns the id and the spec of an entry. The id includes the prefix and has not been validated.
func (s *spec) parseEntry(raw json.RawMessage) (id string, spec []byte, err error) {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(raw, &members); err != nil && (s.ID.Empty() || s.Template.Empty()) {
		return "", nil, errors.New("the entry is not an object")
	}
	e := idEnv{}
	if !s.ID.Empty() || !s.Template.Empty() {
		e.Data, err = scan.ParseExact(raw)
		if err != nil {
			return "", nil, err
		}
	}
	if id, err = s.entryID(members, e); err != nil {
		return "", nil, err
	}
	id = s.Prefix + id
	if s.Template.Empty() {
		delete(members, "id")
		spec, err = scan.EncodeJSON(members)
	} else {
		var value any
		if value, err = s.Template.Eval(specEnv{e, id}); err == nil {
			spec, err = scan.EncodeJSON(value)
		}
		if err == nil && s.guard != nil {
			err = s.guard(specEnv{e, id}, spec)
		}
		if err != nil {
			return id, nil, fmt.Errorf("evaluate spec: %w", err)
		}
	}
	if exceeded := control.CheckLimits(spec); err == nil && exceeded != nil {
		err = fmt.Errorf("the spec %w", exceeded)
	}
	return id, spec, err
}

// entryID returns the id of an entry, without the prefix.
func (s *spec) entryID(members map[string]json.RawMessage, e idEnv) (string, error) {
	var value any
	var err error
	if !s.ID.Empty() {
		if value, err = s.ID.Eval(e); err != nil {
			return "", fmt.Errorf("evaluate id: %w", err)
		}
	} else if raw := members["id"]; raw != nil {
		if value, err = scan.ParseExact(raw); err != nil {
			return "", err
		}
	}
	id, _ := pipeline.FormatScalar(value)
	switch value.(type) {
	case json.Number, float64:
		if strings.ContainsAny(id, ".eE") { // its digits depend on who wrote it
			id = ""
		}
	}
	if id != "" {
		return id, nil
	}
	return "", errors.New("the entry has no id that is text or a whole number")
}
