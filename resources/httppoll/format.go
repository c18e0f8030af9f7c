package httppoll

import (
	"fmt"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/lazy"
)

// The values of the "format" field.
const (
	formatJSON  = "json"
	formatLines = "jsonl" // one JSON value per line, parsed as a list
	formatXML   = "xml"   // including RSS and Atom
	formatCSV   = "csv"   // parsed as a list of rows
)

// parseBody returns the body of a page as a value for expressions. The rows of a table, and the objects and lists of any
// large body, are of the type lazy.Value.
func (s *spec) parseBody(p *page) (data any, err error) {
	raw := p.body
	switch s.Format {
	case formatXML:
		return readXML(raw, xmlRules{group: groupByNamespace, ignored: s.listIgnoredElements(), maxBody: int(s.MaxBody)})
	case formatCSV:
		p.table, err = s.readTable(raw, p.source.Header.Get("Content-Type"), &p.guesses)
		if err != nil {
			return nil, fmt.Errorf("read CSV: %w", err)
		}
		return p.table.rows, nil
	case formatLines:
		if raw, err = lazy.JoinLines(raw); err != nil {
			return nil, err
		}
	}
	if data, err = s.parseJSON(raw); err == nil {
		p.original = &expr.Original{Raw: raw, Value: data}
	}
	return data, err
}

func (s *spec) parseJSON(raw []byte) (any, error) {
	if len(raw) < lazy.MinSize && s.Emit != emitDiff { // see hashEntity
		return scan.ParseExact(raw)
	}
	return lazy.ParseJSON(raw, int(s.MaxBody))
}

// parseAnyBody returns the data of a body that is not in the spec's format, such as an error: JSON, or else text.
func (s *spec) parseAnyBody(body []byte) any {
	if data, err := s.parseJSON(body); err == nil {
		return data
	}
	return string(body)
}

// quoteBody is httpx.FormatServerMessage for a body of any size. A large one is no message, and is not worth parsing.
func quoteBody(body []byte) string {
	if len(body) >= lazy.MinSize {
		return ""
	}
	return httpx.FormatServerMessage(body)
}
