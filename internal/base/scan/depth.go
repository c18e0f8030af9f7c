package scan

import (
	"bytes"
	"encoding/json"
	"fmt"
)

// MaxDepth is the nesting limit of new specs and events. Real data has a few dozen levels at most, and the parsers of
// some languages fail at 512.
const MaxDepth = 256

// CheckDepth returns an error if the JSON in b is nested more deeply than MaxDepth. The error continues a sentence.
func CheckDepth(b []byte) error {
	if len(b) > 2*MaxDepth {
		if depth, _ := Measure(b); depth > MaxDepth {
			return fmt.Errorf("is nested %d levels deep, and the limit is %d", depth, MaxDepth)
		}
	}
	return nil
}

// Measure returns how many levels of objects and lists the JSON in b has, and at most how many bytes of white space an
// indentation by two spaces would add.
func Measure(b []byte) (depth int, indentation int64) {
	for i, level := 0, 0; 0 <= i && i < len(b); i++ {
		switch b[i] {
		case '"':
			if i = AfterText(b, i+1) - 1; i < 0 {
				return depth, indentation
			}
			continue
		case ':':
			indentation++
			continue
		case '{', '[':
			level++
			depth = max(depth, level)
		case '}', ']':
			level--
		case ',':
		default:
			continue
		}
		indentation += int64(1 + 2*level)
	}
	return depth, indentation
}

// freeIndentation is how much white space Indent may add beyond the size of its input.
const freeIndentation = 256 << 10

// Indent returns the JSON in b indented by two spaces, or b itself if that is invalid or would add far more white space
// than there is data. Indentation grows with the square of the nesting: 6 KB of nested lists would become 18 MB.
func Indent(b []byte) []byte {
	var out bytes.Buffer
	if _, added := Measure(b); added > int64(len(b))+freeIndentation || json.Indent(&out, b, "", "  ") != nil {
		return b
	}
	return out.Bytes()
}
