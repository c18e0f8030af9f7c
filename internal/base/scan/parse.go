package scan

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
)

// ParseExact parses one JSON value. Integers that fit become int, and every other number stays a json.Number,
// which keeps its digits.
func ParseExact(data []byte) (any, error) { return ParseMembers(data, nil) }

// ParseMembers is ParseExact for a caller that reads only the named members, if data is an object. The others are
// validated, and may be missing from the result. A nil slice names all members.
func ParseMembers(data []byte, names []string) (any, error) {
	s := scanner{b: data}
	if v, end := s.parseValue(s.skipSpace(0), 0, names); end >= 0 && s.skipSpace(end) == len(data) {
		return v, nil
	}
	return decodeExact(data)
}

// parseValue returns the value that begins at i inside depth objects and lists, and the offset after it. As with the
// skip methods, the offset is negative if the value is invalid or nested too deeply.
func (s *scanner) parseValue(i, depth int, names []string) (v any, end int) {
	if i == len(s.b) || depth > MaxDepth {
		return nil, -1
	}
	switch s.b[i] {
	case '{':
		return s.parseObject(i, depth, names)
	case '[':
		return s.parseList(i, depth)
	case 't':
		return true, s.skipLiteral(i, "true")
	case 'f':
		return false, s.skipLiteral(i, "false")
	case 'n':
		return nil, s.skipLiteral(i, "null")
	case '"':
		if end = s.skipString(i + 1); end >= 0 {
			v = string(Unquote(s.b[i:end]))
		}
	default:
		if end = s.skipNumber(i); end >= 0 {
			v = convertNumber(s.b[i:end])
		}
	}
	return v, end
}

// parseObject is parseValue for an object. Unless names is nil, it skips the members with other names.
func (s *scanner) parseObject(i, depth int, names []string) (members map[string]any, end int) {
	members = make(map[string]any, len(names))
	i, more := s.skipOpening(i)
	for more {
		nameEnd, start := s.splitName(i)
		if start < 0 {
			return nil, -1
		}
		name := Unquote(s.b[i:nameEnd])
		switch n := slices.IndexFunc(names, func(wanted string) bool { return wanted == string(name) }); {
		case names == nil:
			members[string(name)], i = s.parseValue(start, depth+1, nil)
		case n >= 0:
			members[names[n]], i = s.parseValue(start, depth+1, nil)
		default:
			i = s.skipValue(start)
		}
		i, more = s.skipSeparator(i, '}')
	}
	return members, i
}

// parseList is parseValue for a list.
func (s *scanner) parseList(i, depth int) (list []any, end int) {
	list = []any{}
	i, more := s.skipOpening(i)
	for more {
		element, end := s.parseValue(i, depth+1, nil)
		list = append(list, element)
		i, more = s.skipSeparator(end, ']')
	}
	return list, i
}

// skipOpening skips the opening bracket at i, and reports whether an element follows. If none does, it skips the
// closing bracket too.
func (s *scanner) skipOpening(i int) (next int, more bool) {
	closing := s.b[i] + 2
	if i = s.skipSpace(i + 1); i < len(s.b) && s.b[i] == closing {
		return i + 1, false
	}
	return i, true
}

// skipSeparator skips the comma or the closing bracket after an element that ends at i, and reports whether another
// element follows. i may be negative.
func (s *scanner) skipSeparator(i int, closing byte) (next int, more bool) {
	if i < 0 {
		return -1, false
	}
	switch i = s.skipSpace(i); {
	case i == len(s.b):
	case s.b[i] == ',':
		return s.skipSpace(i + 1), true
	case s.b[i] == closing:
		return i + 1, false
	}
	return -1, false
}

// Unquote returns the content of a valid JSON string. The result may be a part of raw.
func Unquote(raw []byte) []byte {
	if content := raw[1 : len(raw)-1]; isLiteral(content) {
		return content
	}
	var text string
	_ = json.Unmarshal(raw, &text) // raw is valid
	return []byte(text)
}

// convertNumber returns a valid JSON number as an int if it fits, and otherwise as a json.Number.
func convertNumber(raw []byte) any {
	if bytes.IndexByte(raw, '.') < 0 { // an error of Atoi is allocated
		if n, err := strconv.Atoi(string(raw)); err == nil {
			return n
		}
	}
	return json.Number(raw)
}

// decodeExact is ParseExact on encoding/json, which handles deep nesting and explains errors.
func decodeExact(data []byte) (any, error) {
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.UseNumber()
	var v any
	if err := dec.Decode(&v); err != nil {
		return nil, fmt.Errorf("read JSON: %w", err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("read JSON: unexpected data after the value")
	}
	return convertInts(v), nil
}

// convertInts replaces, in place, every json.Number in v that fits an int.
func convertInts(v any) any {
	switch v := v.(type) {
	case json.Number:
		if n, err := strconv.Atoi(v.String()); err == nil {
			return n
		}
	case []any:
		for i := range v {
			v[i] = convertInts(v[i])
		}
	case map[string]any:
		for k := range v {
			v[k] = convertInts(v[k])
		}
	}
	return v
}
