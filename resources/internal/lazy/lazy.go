// Package lazy leaves the objects and lists of a large document unparsed until they are used. Parsed, a document takes
// 10 to 70 times its size. A Value takes 32 bytes, so that the rows of a table can be handled one after another.
//
//	{"next": "b", "rows": [{"id": 1}, {"id": 2}]} ─▶ Open ─▶ {next: "b", rows: Value} ─▶ Open ─▶ [Value, Value]
//
// Text, numbers, booleans and null are never a Value. Code that looks into an object or a list calls Open first.
// Expressions do that themselves (package expr), and a Value encodes as JSON like the data that it stands for.
//
// The Values of one Document must not be used concurrently.
package lazy

import (
	"fmt"
	"math"
	"slices"
)

const (
	// MinSize is the size from which a document is worth leaving unparsed.
	MinSize = 256 << 10
	// LargeSize is the size from which a part of a document is taken for a list of records, and not for a record.
	LargeSize = 64 << 10

	// A list may have one entry for every bytesPerEntry of the size limit: 524,288 for 10 MiB. With its id, an entry takes
	// about 80 bytes, however short it is.
	bytesPerEntry, minSizeLimit = 20, 10 << 20
	// maxSmallEntries is the number of entries of small Values that stay parsed, for the next use of the same record.
	maxSmallEntries = 1024
)

// Document is the text that Values refer to.
type Document struct {
	text         []byte
	maxEntries   int
	small, large cache
}

// NewDocument returns the Document for a text of less than 4 GiB. maxBody is the spec's limit of its size.
func NewDocument(text []byte, maxBody int) *Document {
	return &Document{text: text, maxEntries: max(maxBody, minSizeLimit) / bytesPerEntry}
}

// LengthError is the error for a list or an object with more entries than the given limit.
type LengthError int

func (e LengthError) Error() string {
	return fmt.Sprintf("a list has more than %d entries; raise max_body, which allows one for every %d bytes", int(e), bytesPerEntry)
}

// CheckLength returns a LengthError if a list of the document must not have that many entries.
func (d *Document) CheckLength(entries int) error {
	if entries > d.maxEntries {
		return LengthError(d.maxEntries)
	}
	return nil
}

// Format reads the Values of a Document. The text was validated when they were made, so its functions can't fail.
type Format struct {
	Document *Document
	Parse    func(Value) any    // returns an object or a list, which may contain other Values
	Encode   func(Value) []byte // returns JSON
	isJSON   bool
}

// Defer returns the Value for a range of the document's text.
func (f *Format) Defer(from, to int) Value { return Value{f, uint32(from), uint32(to)} }

// Add appends text to the document, and returns its Value. ok is false if the document would reach 4 GiB.
func (f *Format) Add(text []byte) (v Value, ok bool) {
	d := f.Document
	if int64(len(d.text))+int64(len(text)) > math.MaxUint32 {
		return Value{}, false
	}
	d.text = append(d.text, text...)
	return f.Defer(len(d.text)-len(text), len(d.text)), true
}

// Value is an object or a list that is not parsed.
type Value struct {
	format   *Format
	from, to uint32
}

// Text returns the part of the document that v stands for.
func (v Value) Text() []byte { return v.format.Document.text[v.from:v.to:v.to] }

// IsJSON reports whether v.Text is valid JSON, and not another format.
func (v Value) IsJSON() bool { return v.format.isJSON }

// MarshalJSON implements json.Marshaler. Members keep their order.
func (v Value) MarshalJSON() ([]byte, error) { return v.format.Encode(v), nil }

// IsList reports whether v is a list, and not an object. Only JSON has such Values.
func (v Value) IsList() bool { return v.IsJSON() && v.Text()[0] == '[' }

// UnparsedSize returns the number of bytes that Open would have to read for v.
func (v Value) UnparsedSize() int {
	if c, _ := v.findCache(); c.parsed[v] != nil || c.earlier[v] != nil {
		return 0
	}
	return len(v.Text())
}

// cache holds parsed Values. When it is full, it drops those that were not used since it was last full, so that a table
// in which each record is looked up stays parsed.
type cache struct {
	parsed, earlier map[Value]any
	entries         int // in parsed
}

// findCache returns the cache for v and its capacity. There are two, so that records don't displace their list.
func (v Value) findCache() (c *cache, capacity int) {
	d := v.format.Document
	if v.to-v.from < LargeSize {
		return &d.small, maxSmallEntries
	}
	return &d.large, d.maxEntries
}

// Open returns the object or list that a Value stands for, and any other data unchanged. The result may contain Values,
// and must not be modified.
func Open(data any) any {
	v, isLazy := data.(Value)
	if !isLazy {
		return data
	}
	c, capacity := v.findCache()
	if parsed := c.parsed[v]; parsed != nil {
		return parsed
	}
	parsed := c.earlier[v]
	if parsed == nil {
		if c.entries > capacity {
			clear(c.earlier)
			c.parsed, c.earlier, c.entries = c.earlier, c.parsed, 0
		}
		parsed = v.format.Parse(v)
	}
	if c.parsed == nil {
		c.parsed = map[Value]any{}
	}
	members, _ := parsed.(map[string]any)
	list, _ := parsed.([]any)
	c.parsed[v], c.entries = parsed, c.entries+1+len(members)+len(list)
	return parsed
}

// OpenAll returns data without Values at any depth. It copies nothing if data has none.
func OpenAll(data any) any {
	if !hasValues(data) {
		return data
	}
	switch data := Open(data).(type) {
	case []any:
		list := make([]any, len(data))
		for i := range data {
			list[i] = OpenAll(data[i])
		}
		return list
	case map[string]any:
		return openMembers(data)
	case map[any][]any: // the result of groupBy in an expression
		return openMembers(data)
	case map[any]any: // and that of fromPairs
		return openMembers(data)
	}
	return data
}

func openMembers[K comparable, V any](members map[K]V) map[K]V {
	opened := make(map[K]V, len(members))
	for name := range members {
		opened[name], _ = OpenAll(members[name]).(V) // nil stays nil
	}
	return opened
}

// hasValues reports whether data may be or contain a Value.
func hasValues(data any) bool {
	switch data := data.(type) {
	case Value, map[any][]any, map[any]any:
		return true
	case []any:
		return slices.ContainsFunc(data, hasValues)
	case map[string]any:
		for name := range data {
			if hasValues(data[name]) {
				return true
			}
		}
	}
	return false
}
