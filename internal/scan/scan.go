// Package scan goes through JSON once. encoding/json reads each value twice, copies what it finds, and takes one byte
// at a time: for messages and events, of which a node passes on thousands a second, that was a sixth of its processor
// time.
//
// Whatever is unusual (names with escapes, deep nesting) is left to encoding/json, with which the results agree.
package scan

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"unicode/utf8"
)

// Valid does as json.Valid.
func Valid(b []byte) bool {
	s := scanner{b: b}
	end := s.skipValue(s.skipSpace(0))
	if end == tooDeep {
		return json.Valid(b)
	}
	return end >= 0 && s.skipSpace(end) == len(b)
}

// Dense tells whether b is JSON without white space between its parts, which json.Compact leaves as it is. Of what is
// nested deeply it says no.
func Dense(b []byte) bool {
	s := scanner{b: b}
	return s.skipValue(0) == len(b) && !s.sawSpace
}

// Members does as json.Unmarshal with an object, but the values are parts of b. ok is false when b is none, or when
// json.Unmarshal has to say what is in it.
func Members(b []byte) (members map[string]json.RawMessage, ok bool) {
	s := scanner{b: b}
	i := s.skipSpace(0)
	if i == len(b) || b[i] != '{' {
		return nil, false
	}
	members = make(map[string]json.RawMessage, 8)
	if i = s.skipSpace(i + 1); i < len(b) && b[i] == '}' {
		return members, s.skipSpace(i+1) == len(b)
	}
	for {
		start := s.skipName(i)
		if start < 0 {
			return nil, false
		}
		name, plain := Text(b[i:s.skipString(i+1)])
		end := s.skipValue(start)
		if !plain || end < 0 {
			return nil, false
		}
		members[name] = b[start:end:end]
		if i = s.skipSpace(end); i == len(b) || b[i] != ',' {
			return members, i < len(b) && b[i] == '}' && s.skipSpace(i+1) == len(b)
		}
		i = s.skipSpace(i + 1)
	}
}

// Text returns what a string in JSON says; ok is false when it is none, or when json.Unmarshal has to say that.
func Text(raw []byte) (text string, ok bool) {
	if n := len(raw); n < 2 || raw[0] != '"' || raw[n-1] != '"' || bytes.IndexByte(raw, '\\') >= 0 || !utf8.Valid(raw) {
		return "", false
	}
	return string(raw[1 : len(raw)-1]), true
}

// AppendText appends a string to JSON, its text as it came (no escapes for HTML).
func AppendText(b []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			escaped := bytes.NewBuffer(b)
			encoder := json.NewEncoder(escaped)
			encoder.SetEscapeHTML(false)
			_ = encoder.Encode(s) // a string always encodes
			return bytes.TrimSuffix(escaped.Bytes(), []byte("\n"))
		}
	}
	return append(append(append(b, '"'), s...), '"')
}

// AfterSpace returns where white space ends that may begin at i. It and the next two are for who goes through valid
// JSON by hand.
func AfterSpace(b []byte, i int) int { return (&scanner{b: b}).skipSpace(i) }

// AfterText returns where a string ends whose first quote is before i.
func AfterText(b []byte, i int) int { return (&scanner{b: b}).skipString(i) }

// AfterName returns where the value begins of the member whose name begins at i.
func AfterName(b []byte, i int) int { return (&scanner{b: b}).skipName(i) }

// scanner goes through b. Each of its methods returns where that ends which begins at i, or a negative number if it
// doesn't begin there.
type scanner struct {
	b        []byte
	sawSpace bool // there was white space
}

// tooDeep is where a value ends that is nested so deeply that nobody has looked.
const tooDeep = -2

func (s *scanner) skipValue(i int) int {
	const maxDepth = 64
	b, levels := s.b, 0
	var objects uint64 // which of the levels are objects and not lists; the innermost is the lowest bit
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
			if i = s.skipSpace(i + 1); i == len(b) || b[i] != c+2 { // its end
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
		for { // and has ended here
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

// skipName is for the name of a member, with its colon.
func (s *scanner) skipName(i int) int {
	if i == len(s.b) || s.b[i] != '"' {
		return -1
	}
	if i = s.skipString(i + 1); i < 0 {
		return -1
	}
	if i = s.skipSpace(i); i == len(s.b) || s.b[i] != ':' {
		return -1
	}
	return s.skipSpace(i + 1)
}

// skipString is for what follows the first quote.
func (s *scanner) skipString(i int) int {
	for b := s.b; ; i++ {
		for i+8 <= len(b) && isPlain(binary.LittleEndian.Uint64(b[i:])) {
			i += 8
		}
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

// isPlain tells whether none of eight bytes is a quote, a backslash or a control character: all at once, by what is
// borrowed when something is taken from a byte that is smaller.
func isPlain(word uint64) bool {
	const ones, highest = 0x0101010101010101, 0x8080808080808080
	quotes, slashes := word^ones*'"', word^ones*'\\'
	found := (quotes-ones)&^quotes | (slashes-ones)&^slashes | (word-ones*' ')&^word
	return found&highest == 0
}

func (s *scanner) skipLiteral(i int, word string) int {
	if !bytes.HasPrefix(s.b[i:], []byte(word)) {
		return -1
	}
	return i + len(word)
}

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
