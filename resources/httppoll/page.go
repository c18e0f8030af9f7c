package httppoll

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/net/html/charset"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
)

// pageEnv is the environment of expressions about a page.
type pageEnv struct {
	Data    any               `expr:"data"` // the parsed body; text if it cannot be parsed
	Items   []any             `expr:"items"`
	Status  int               `expr:"status"`
	Headers map[string]string `expr:"headers"` // names in lower case
	Page    int               `expr:"page"`    // 1-based
	Cursor  string            `expr:"cursor"`  // the cursor after the previous page
}

// idEnv is the environment of the expression "id", which computes an item's id.
type idEnv struct {
	Data    any               `expr:"data"`
	Status  int               `expr:"status"`
	Headers map[string]string `expr:"headers"`
	Page    int               `expr:"page"`
	Event   string            `expr:"event"` // the name of a server-sent event
}

// messageEnv is the environment of filter and transform, for an item or a whole body.
type messageEnv struct {
	idEnv
	ID string `expr:"id"`
}

// page is one parsed response, or one event of a stream.
type page struct {
	pageEnv
	body  []byte
	Event string            // the name of a server-sent event
	blank bool              // the body is empty or null, which some servers use for "nothing new"
	sum   [sha256.Size]byte // hash of the raw body

	eventID   string // the server's id of a server-sent event, which expressions see as id
	source    *pull.Answer
	original  *resources.Original // nil if the body is not JSON
	fallback  any                 // an alternative interpretation of Data; see listXML
	ids       []string            // of Items; nil unless emit is "items"
	idProblem error
	repeated  bool // the last poll ended with this page
}

// newPage returns the page of a response, not yet parsed.
func (s *spec) newPage(a *pull.Answer) *page {
	contentType := a.Header.Get("Content-Type")
	if s.Format == formatXML {
		contentType = "" // a converted document would contradict its declaration
	}
	p := &page{source: a, body: decodeText(a.Body, contentType), sum: sha256.Sum256(a.Body)}
	p.Status, p.Headers = a.Status, a.Headers()
	inside := bytes.TrimSpace(p.body)
	p.blank = len(inside) == 0 || string(inside) == "null"
	return p
}

// parsePage parses a response. It fails if the body is malformed, or if the expression "error" finds an error in it.
func (s *spec) parsePage(a *pull.Answer, number int, cursor string) (*page, error) {
	p := s.newPage(a)
	p.Page, p.Cursor = number, cursor
	if !s.needsParsedBody() && s.Format == formatJSON {
		return p, nil
	}
	var err error
	p.Data, err = s.parseBody(p)
	if err != nil {
		p.Data = resources.ParseData(p.body)
	}
	switch listed := s.Emit == emitItems || !s.Items.Empty(); {
	case p.blank, !listed && s.Format == formatJSON: // the default format accepts any body
		err = nil
	case s.Format != formatXML && !utf8.Valid(p.body):
		err = errors.New("read JSON: the body is not UTF-8")
	case listed && err == nil:
		p.Items, err = s.listItems(p)
		if err != nil {
			err = fmt.Errorf("read items: %w", err)
		}
	}
	if err = cmp.Or(s.evaluateError(p), err); err == nil && s.Emit == emitItems {
		err = s.identifyItems(p)
	}
	return p, err
}

// evaluate evaluates x on the page. If that fails, it tries again with p.fallback as data.
func (p *page) evaluate(x resources.Expression[pageEnv, any]) (any, error) {
	value, err := x.Eval(p.pageEnv)
	if err != nil && p.fallback != nil {
		other := p.pageEnv
		other.Data = p.fallback
		return x.Eval(other)
	}
	return value, err
}

// listItems returns the items of a page.
func (s *spec) listItems(p *page) ([]any, error) {
	if s.Format == formatXML {
		return s.listXML(p)
	}
	a := p.pageEnv
	pick := func() (any, error) {
		if s.Items.Empty() {
			return a.Data, nil
		}
		return s.Items.Eval(a)
	}
	found, err := pick()
	if err == nil && found == nil {
		// An empty list may be encoded as null, as Go does. A missing member also gives nil, and still does after this.
		a.Data = listsForNulls(a.Data)
		found, err = pick()
	}
	if err != nil {
		return nil, err
	}
	list, ok := resources.List(found)
	if !ok {
		return nil, fmt.Errorf("found %s; expected a list (see items)", describeJSON(found))
	}
	return list, nil
}

// listsForNulls returns a copy of a JSON value in which every null is replaced by an empty list.
func listsForNulls(v any) any {
	switch v := v.(type) {
	case nil:
		return []any{}
	case []any:
		list := make([]any, len(v))
		for i := range v {
			list[i] = listsForNulls(v[i])
		}
		return list
	case map[string]any:
		members := make(map[string]any, len(v))
		for name := range v {
			members[name] = listsForNulls(v[name])
		}
		return members
	}
	return v
}

// needsParsedBody reports whether any field of the spec needs the body parsed.
func (s *spec) needsParsedBody() bool {
	return s.Emit == emitItems || !s.Items.Empty() || !s.Filter.Empty() || !s.Transform.Empty() || !s.Cursor.Extract.Empty() ||
		!s.Pagination.Next.Empty() || !s.Error.Empty() || len(s.HashIgnore) > 0
}

// describeJSON names the type of a JSON value other than a list, for an error message.
func describeJSON(v any) string {
	switch v.(type) {
	case nil:
		return "null"
	case map[string]any:
		return "an object"
	case string:
		return "text"
	case bool:
		return "true or false"
	}
	return "a number"
}

// itemEnv returns the expression environment for data, which is an item or the body of the page.
func (p *page) itemEnv(data any) idEnv {
	return idEnv{Data: data, Status: p.Status, Headers: p.Headers, Page: p.Page, Event: p.Event}
}

// evaluateError returns the error that the spec's expression "error" finds in a page, or nil.
func (s *spec) evaluateError(p *page) error {
	if s.Error.Empty() {
		return nil
	}
	result, err := p.evaluate(s.Error)
	if err != nil || result == nil || s.isFalse(result) || result == "" {
		return nil // most responses lack the member that would hold an error
	}
	if text, ok := scalarText(result); ok {
		return fmt.Errorf("the response reports an error: %s", resources.Words([]byte(text)))
	}
	return fmt.Errorf("the response reports an error%s", resources.Said(p.body))
}

// isFalse reports whether v is false, which XML can only write as text.
func (s *spec) isFalse(v any) bool { return v == false || s.Format == formatXML && v == "false" }

// hashKey returns the 64-bit hash under which an id is remembered.
func hashKey(id string) uint64 {
	sum := sha256.Sum256([]byte(id))
	return binary.BigEndian.Uint64(sum[:])
}

// scalarText converts an expression result to an id, a token or a cursor. nil becomes "". It returns false for a value
// that is neither text nor a number.
func scalarText(v any) (string, bool) {
	switch v := v.(type) {
	case nil:
		return "", true
	case string:
		return v, true
	case int:
		return strconv.Itoa(v), true
	case json.Number:
		return v.String(), true
	case map[string]any: // an XML element with attributes
		content, ok := v["#text"].(string)
		return content, ok || v["@nil"] == "true"
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64), true
	}
	return "", false
}

// The values of the "format" field.
const (
	formatJSON  = "json"
	formatLines = "jsonl" // one JSON value per line, parsed as a list
	formatXML   = "xml"   // including RSS and Atom
)

const byteOrderMark = "\ufeff"

// parseBody returns the body of a page as a value for expressions.
func (s *spec) parseBody(p *page) (data any, err error) {
	raw := p.body
	switch s.Format {
	case formatXML:
		if raw, err = decodeXML(p.source.Body, p.source.Header.Get("Content-Type")); err != nil {
			return nil, err
		}
		return readXML(raw, groupByNamespace)
	case formatLines:
		if raw, err = joinLines(raw); err != nil {
			return nil, err
		}
	}
	if data, err = resources.ParseExact(raw); err == nil {
		p.original = &resources.Original{Raw: raw, Value: data}
	}
	return data, err
}

// joinLines converts JSON Lines into a JSON array.
func joinLines(body []byte) ([]byte, error) {
	var lines [][]byte
	for dec := json.NewDecoder(bytes.NewReader(body)); ; {
		var line json.RawMessage
		err := dec.Decode(&line)
		if errors.Is(err, io.EOF) {
			return fmt.Appendf(nil, "[%s]", bytes.Join(lines, []byte(","))), nil
		}
		if err != nil {
			return nil, fmt.Errorf("read JSON Lines: value %d: %w", len(lines)+1, err)
		}
		lines = append(lines, line)
	}
}

// decodeText converts a body from the charset of its content type, if that is known, and removes a byte order mark.
func decodeText(body []byte, contentType string) []byte {
	body, marked := bytes.CutPrefix(body, []byte(byteOrderMark))
	if _, name := charset.Lookup(findCharset(contentType)); !marked && name != "" && name != "utf-8" {
		if converted, err := convertCharset(body, name); err == nil {
			return converted
		}
	}
	return body
}

// findCharset returns the charset parameter of a content type, or "".
func findCharset(contentType string) string {
	_, params, _ := mime.ParseMediaType(contentType) // a malformed one names no charset
	return params["charset"]
}

// convertCharset returns body in UTF-8, without a byte order mark.
func convertCharset(body []byte, label string) ([]byte, error) {
	encoding, _ := charset.Lookup(label)
	if encoding == nil {
		return nil, fmt.Errorf("decode the body: the encoding %.50q is unknown", label)
	}
	body, err := encoding.NewDecoder().Bytes(body)
	return bytes.TrimPrefix(body, []byte(byteOrderMark)), err
}

var xmlEncoding = regexp.MustCompile(`^\s*<\?xml\s[^>]*?encoding\s*=\s*["']([^"']+)`)

// decodeXML converts a document to UTF-8. Contrary to RFC 7303, its declaration has precedence over the content type,
// whose charset is often just the web server's default. Invalid UTF-8 is left for the parser to report.
func decodeXML(body []byte, contentType string) ([]byte, error) {
	switch start := string(body[:min(len(body), 2)]); {
	case bytes.HasPrefix(body, []byte(byteOrderMark)):
		return body[len(byteOrderMark):], nil
	case start == "\xfe\xff", strings.HasPrefix(start, "\x00"):
		return convertCharset(body, "utf-16be")
	case start == "\xff\xfe", strings.HasSuffix(start, "\x00"):
		return convertCharset(body, "utf-16le")
	}
	_, label := charset.Lookup(findCharset(contentType))
	labels := []string{label}
	if match := xmlEncoding.FindSubmatch(body); match != nil {
		labels = append(labels, string(match[1]))
	}
	saysUTF8, other := false, ""
	for _, label := range labels {
		if _, name := charset.Lookup(label); strings.HasPrefix(name, "utf-") { // .NET declares UTF-16 and sends UTF-8
			saysUTF8 = true
		} else if label != "" {
			other = label
		}
	}
	hasUTF8 := bytes.ContainsFunc(body, func(r rune) bool { return r >= utf8.RuneSelf && r != utf8.RuneError })
	switch valid := utf8.Valid(body); {
	case saysUTF8 && hasUTF8 && valid:
	case other != "":
		return convertCharset(body, other)
	case !saysUTF8 && !hasUTF8 && !valid:
		return convertCharset(body, "windows-1252")
	}
	return body, nil
}

// nilText is the result of string(nil) in an expression.
const nilText = "<nil>"

// identifyItems sets p.ids. It also sets p.idProblem if the expression "id" fails or seems to be misspelled.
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
	value, err := s.ID.Eval(p.itemEnv(item))
	id, ok := scalarText(value)
	if !ok {
		err = errors.New("the result is neither text nor a number")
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
			path.removeFrom(v, s.Format == formatXML || s.Format == formatLines && s.Emit != emitItems)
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

// hashVersion is the version of the rules by which ids and hashes are made. A record without it was written by a
// release that ignored XML namespaces, guessed encodings as for HTML, and hashed all bodies as JSON or as bytes. The
// next complete poll recognises such ids and hashes too, and replaces them.
const hashVersion = 2

// legacySpec returns the spec with the earlier rules for hashes.
func (s *spec) legacySpec() *spec {
	legacy := *s
	legacy.Format = formatJSON
	return &legacy
}

// legacyIDs returns the earlier ids of the items of an XML page, or nil if the page didn't have the same items then.
func (s *spec) legacyIDs(p *page) (ids []string) {
	body := p.source.Body
	doc, err := decodeXML(body, "")
	if !bytes.Contains(body[:min(len(body), 100)], []byte("encoding=")) {
		_, label, _ := charset.DetermineEncoding(body, p.source.Header.Get("Content-Type"))
		doc, err = convertCharset(body, label)
	}
	old := &page{pageEnv: p.pageEnv}
	if err == nil {
		old.Data, err = readXML(doc, groupByLocalName)
	}
	if err == nil {
		old.Items, err = s.listXML(old)
	}
	if err != nil || len(old.Items) != len(p.Items) || s.legacySpec().identifyItems(old) != nil {
		return nil
	}
	return old.ids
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
