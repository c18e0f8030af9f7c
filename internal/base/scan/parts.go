package scan

import "iter"

// Part is a member of an object, or an element of a list.
type Part struct {
	Name     []byte // without quotes and escapes; nil for an element
	At       int    // the offset of the name, or of the element
	From, To int    // the range of the value
}

// Parts returns the members or elements of the valid JSON value that begins at b[i], in order and including duplicates.
// A scalar has none.
func Parts(b []byte, i int) iter.Seq[Part] {
	return func(yield func(Part) bool) {
		if b[i] != '{' && b[i] != '[' {
			return
		}
		for at := AfterSpace(b, i+1); b[at] != '}' && b[at] != ']'; {
			part := Part{At: at, From: at}
			if b[i] == '{' {
				end := AfterText(b, at+1)
				part.Name, part.From = Unquote(b[at:end]), AfterSpace(b, AfterSpace(b, end)+len(":"))
			}
			if part.To = AfterValue(b, part.From); !yield(part) {
				return
			}
			at = AfterComma(b, part.To)
		}
	}
}
