package httppoll

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"github.com/drm-cluster/drm/resources"
)

// nilText is the result of string(nil) in an expression.
const nilText = "<nil>"

// identifyItems sets p.ids, and p.idProblem if the expression "id" fails or seems to be misspelt.
func (s *spec) identifyItems(p *page) error {
	p.ids = make([]string, len(p.Items))
	found := s.ID.Empty() || len(p.Items) == 0
	for i, item := range p.Items {
		id, err := s.evaluateID(p, item)
		if err != nil && p.idProblem == nil {
			p.idProblem = fmt.Errorf("evaluate id: %w; the item is identified by its hash", err)
		}
		found = found || id != "" && !strings.Contains(id, nilText)
		if id == "" || id == nilText {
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

// evaluateID returns the result of the expression "id" for an item, or "" if there is none.
func (s *spec) evaluateID(p *page, item any) (string, error) {
	if s.ID.Empty() {
		return "", nil
	}
	value, err := s.ID.Eval(p.nameless(item))
	id, ok := text(value)
	if !ok {
		err = errors.New("it is neither text nor a number")
	}
	return id, err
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
			path.cut(v, s.Format == formatXML || s.Format == formatLines && s.Emit != emitItems)
		}
	}
	encoded, err := resources.Canonical(v)
	sum := sha256.Sum256(encoded)
	return hex.EncodeToString(sum[:16]), err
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
