// Package scan validates, splits and parses JSON in a single pass. encoding/json reads each value twice, one
// byte at a time, which took a sixth of the CPU time of a node that forwards thousands of messages a second.
//
// Unusual input (names with escapes, deep nesting) is left to encoding/json, and all results agree with that package.
// The package also has the few helpers around encoding/json that several layers need.
package scan

import (
	"bytes"
	"encoding/json"
	"unicode/utf8"
)

// Valid is a faster json.Valid.
func Valid(b []byte) bool {
	s := scanner{b: b}
	end := s.skipValue(s.skipSpace(0))
	if end == tooDeep {
		return json.Valid(b)
	}
	return end >= 0 && s.skipSpace(end) == len(b)
}

// IsCompact reports whether b is valid JSON that json.Compact would leave unchanged. It returns false for deeply nested
// input.
func IsCompact(b []byte) bool {
	s := scanner{b: b}
	return s.skipValue(0) == len(b) && !s.sawSpace
}

// Members splits a JSON object into its members, whose values are slices of b. ok is false if b is not an object, or if
// the caller must fall back to json.Unmarshal.
func Members(b []byte) (members map[string]json.RawMessage, ok bool) {
	s := scanner{b: b}
	i := s.skipSpace(0)
	if i == len(b) || b[i] != '{' {
		return nil, false
	}
	members = make(map[string]json.RawMessage, 8)
	i, more := s.skipOpening(i)
	for more {
		nameEnd, start := s.splitName(i)
		end := s.skipValue(start)
		if end < 0 {
			return nil, false
		}
		name, plain := Text(b[i:nameEnd])
		if !plain {
			return nil, false
		}
		members[name] = b[start:end:end]
		i, more = s.skipSeparator(end, '}')
	}
	return members, i >= 0 && s.skipSpace(i) == len(b)
}

// DecodeMembers is a faster json.Unmarshal into a map. The values may be slices of b.
func DecodeMembers(b []byte) (map[string]json.RawMessage, error) {
	if members, ok := Members(b); ok {
		return members, nil
	}
	var members map[string]json.RawMessage
	err := json.Unmarshal(b, &members)
	return members, err
}

// Text decodes a JSON string without escapes. ok is false if raw is not a string, or if the caller must fall back to
// json.Unmarshal.
func Text(raw []byte) (text string, ok bool) {
	if n := len(raw); n < 2 || raw[0] != '"' || raw[n-1] != '"' || !isLiteral(raw) {
		return "", false
	}
	return string(raw[1 : len(raw)-1]), true
}

// isLiteral reports whether the bytes of a JSON string stand for themselves: they are UTF-8 without an escape.
func isLiteral(raw []byte) bool { return bytes.IndexByte(raw, '\\') < 0 && utf8.Valid(raw) }

// AfterSpace returns the offset of the first byte at or after i that is not whitespace. AfterSpace and the other
// After functions are for callers that walk valid JSON themselves.
func AfterSpace(b []byte, i int) int { return (&scanner{b: b}).skipSpace(i) }

// AfterText returns the offset after the closing quote of the string whose content begins at i.
func AfterText(b []byte, i int) int { return (&scanner{b: b}).skipString(i) }

// AfterName returns the offset of the value of the member whose name begins at i.
func AfterName(b []byte, i int) int { return (&scanner{b: b}).skipName(i) }

// AfterValue returns the offset after the value that begins at i, which may be nested to any depth.
func AfterValue(b []byte, i int) int {
	s := scanner{b: b}
	if b[i] != '{' && b[i] != '[' {
		return s.skipValue(i)
	}
	for depth := 0; ; {
		switch i++; b[i-1] {
		case '"':
			i = s.skipString(i)
		case '{', '[':
			depth++
		case '}', ']':
			if depth--; depth == 0 {
				return i
			}
		}
	}
}

// AfterComma returns the offset of the member, the element or the closing bracket that follows the value or the opening
// bracket that ends at i.
func AfterComma(b []byte, i int) int {
	if i = AfterSpace(b, i); b[i] == ',' {
		return AfterSpace(b, i+1)
	}
	return i
}

// scanner walks the JSON in b. Each skip method returns the offset after the token that begins at i, or a negative
// number if no such token begins there.
type scanner struct {
	b        []byte
	sawSpace bool // whitespace was skipped
}

// tooDeep is the result of skipValue for a value that is nested too deeply to scan.
const tooDeep = -2

// skipValue skips any JSON value. It tracks up to 64 levels of nesting in a bit stack instead of recursing.
func (s *scanner) skipValue(i int) int {
	const maxDepth = 64
	b, levels := s.b, 0
	var objects uint64 // a bit for each level, set for an object; the innermost is the lowest
	for {
		if i < 0 || i == len(b) {
			return -1
		}
		switch c := b[i]; c { // a value begins here
		case '{', '[':
			if levels == maxDepth {
				return tooDeep
			}
			levels++
			objects <<= 1
			if c == '{' {
				objects |= 1
			}
			if i = s.skipSpace(i + 1); i == len(b) || b[i] != c+2 { // c+2 is the closing bracket
				if c == '{' {
					i = s.skipName(i)
				}
				continue
			}
		case '"':
			i = s.skipString(i + 1)
		case 't':
			i = s.skipLiteral(i, "true")
		case 'f':
			i = s.skipLiteral(i, "false")
		case 'n':
			i = s.skipLiteral(i, "null")
		default:
			i = s.skipNumber(i)
		}
		for { // a value has ended: close containers until the next value begins
			if i < 0 || levels == 0 {
				return i
			}
			if i = s.skipSpace(i); i == len(b) {
				return -1
			}
			object := objects&1 == 1
			if b[i] == ',' {
				if i = s.skipSpace(i + 1); object {
					i = s.skipName(i)
				}
				break
			}
			if object && b[i] != '}' || !object && b[i] != ']' {
				return -1
			}
			levels--
			objects >>= 1
			i++
		}
	}
}

func (s *scanner) skipSpace(i int) int {
	b := s.b
	for i < len(b) && (b[i] == ' ' || b[i] == '\n' || b[i] == '\t' || b[i] == '\r') {
		i++
		s.sawSpace = true
	}
	return i
}

// skipName skips a member's name, its colon and the whitespace around the colon.
func (s *scanner) skipName(i int) int {
	_, start := s.splitName(i)
	return start
}

// splitName returns the offset after the name that begins at i, and the result of skipName.
func (s *scanner) splitName(i int) (nameEnd, valueStart int) {
	if i == len(s.b) || s.b[i] != '"' {
		return -1, -1
	}
	if nameEnd = s.skipString(i + 1); nameEnd < 0 {
		return -1, -1
	}
	if i = s.skipSpace(nameEnd); i == len(s.b) || s.b[i] != ':' {
		return -1, -1
	}
	return nameEnd, s.skipSpace(i + 1)
}

// skipString skips the rest of a string; i is the offset after its opening quote.
func (s *scanner) skipString(i int) int {
	for b := s.b; ; i++ {
		if i >= len(b) {
			return -1
		}
		switch c := b[i]; {
		case c == '"':
			return i + 1
		case c < ' ':
			return -1
		case c == '\\':
			if i++; i == len(b) || bytes.IndexByte([]byte(`"\/bfnrtu`), b[i]) < 0 {
				return -1
			}
			if b[i] == 'u' {
				if len(b)-i <= 4 || len(bytes.Trim(b[i+1:i+5], "0123456789abcdefABCDEF")) > 0 {
					return -1
				}
				i += 4
			}
		}
	}
}

func (s *scanner) skipLiteral(i int, word string) int {
	if !bytes.HasPrefix(s.b[i:], []byte(word)) {
		return -1
	}
	return i + len(word)
}

// skipNumber skips a JSON number.
func (s *scanner) skipNumber(i int) int {
	b := s.b
	if b[i] == '-' {
		i++
	}
	start := i
	if i = s.skipDigits(i); i < 0 || b[start] == '0' && i > start+1 {
		return -1
	}
	if i < len(b) && b[i] == '.' {
		if i = s.skipDigits(i + 1); i < 0 {
			return -1
		}
	}
	if i < len(b) && (b[i] == 'e' || b[i] == 'E') {
		if i++; i < len(b) && (b[i] == '+' || b[i] == '-') {
			i++
		}
		return s.skipDigits(i)
	}
	return i
}

func (s *scanner) skipDigits(i int) int {
	start := i
	for i < len(s.b) && s.b[i] >= '0' && s.b[i] <= '9' {
		i++
	}
	if i == start {
		return -1
	}
	return i
}
