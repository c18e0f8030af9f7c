package httppoll

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// The layout of a table is detected in its start.
const (
	layoutBytes = 64 << 10
	layoutRows  = 100
)

// csvDialect describes how the cells of a table are separated.
type csvDialect struct {
	delimiter rune
	spaced    bool // spaces after a delimiter are no part of the value
}

var (
	sepLine    = regexp.MustCompile(`^(?i)"?sep=([^"\r\n])"?[,;\t]*([\r\n]|$)`) // Excel's way to name the delimiter
	quotedCell = regexp.MustCompile(`((?:^|[,;\t|\r\n]) *)"(?:[^"]|"")*(?:"|$)`)
	numberCell = regexp.MustCompile(`^\s*[-+]?\d[\d.,:/TZ+ -]*$`)                                  // or a date
	periodCell = regexp.MustCompile(`^\s*((19|20)\d\d|\d+[-/:]\d+|\d+\+|\d+[-./]\d+[-./]\d+)\s*$`) // may name a column
)

// String returns the dialect as a value of csv.delimiter.
func (d csvDialect) String() string {
	if d.spaced {
		return string(d.delimiter) + " "
	}
	return string(d.delimiter)
}

// cutSepLine returns doc with an empty line in place of sep=, and the delimiter that this names, or 0.
func cutSepLine(doc []byte) (rest []byte, delimiter rune) {
	if at := sepLine.FindSubmatchIndex(doc); at != nil {
		return doc[at[4]:], bytes.Runes(doc[at[2]:at[3]])[0]
	}
	return doc, 0
}

// outlineStart returns the start of doc with an x for each quoted value.
func outlineStart(doc []byte) string {
	return quotedCell.ReplaceAllString(string(doc[:min(len(doc), layoutBytes)]), "${1}x")
}

// normalizeLineEnds returns doc with LF in its line ends, as encoding/csv needs it.
func normalizeLineEnds(doc []byte) []byte {
	if start := outlineStart(doc); strings.Count(strings.TrimSuffix(start, "\r"), "\r") > strings.Count(start, "\r\n") {
		return bytes.ReplaceAll(bytes.ReplaceAll(doc, []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n"))
	}
	return doc
}

// detectDialect returns the dialect of doc. named is the delimiter that the file names, or 0.
func detectDialect(doc []byte, named rune) (d csvDialect, err error) {
	lines := slices.DeleteFunc(strings.FieldsFunc(outlineStart(doc), func(r rune) bool { return r == '\r' || r == '\n' }), isBlank)
	d.delimiter = named
	if d.delimiter == 0 {
		d.delimiter, err = chooseDelimiter(lines[:min(len(lines), layoutRows)])
	}
	lines = slices.DeleteFunc(lines, func(line string) bool { return !strings.ContainsRune(line, d.delimiter) })
	d.spaced = d.delimiter > ' ' && len(lines) > 0 && isSpaced(lines[0], d.delimiter) && // which may be a title
		strings.Contains(lines[min(1, len(lines)-1)], string(d.delimiter)+" ")
	return d, err
}

// isSpaced reports whether text contains delimiter, and always with a space after it.
func isSpaced(text string, delimiter rune) bool {
	n := strings.Count(text, string(delimiter))
	return n > 0 && n == strings.Count(text, string(delimiter)+" ")
}

// chooseDelimiter returns the delimiter that splits the most lines in a row, and among equals, into the most cells.
func chooseDelimiter(lines []string) (rune, error) {
	best, rival, bestScore, bestCount := ',', rune(0), 0, 0
	for _, delimiter := range ",;\t|" {
		score, count := scoreDelimiter(lines, delimiter)
		switch order := cmp.Or(score-bestScore, count-bestCount); {
		case order > 0:
			best, rival, bestScore, bestCount = delimiter, 0, score, count
		case order == 0 && score > 0:
			rival = delimiter
		}
	}
	if rival != 0 {
		return 0, fmt.Errorf("the delimiter may be %q or %q; set csv.delimiter", best, rival)
	}
	return best, nil
}

// scoreDelimiter returns the score of the best run of lines that contain delimiter, and the delimiters in the run's
// first line. A line scores 3, or 1 if its commas look like those of a sentence. A single line in the middle is no run.
func scoreDelimiter(lines []string, delimiter rune) (score, count int) {
	run, first := 0, 0
	for i, line := range lines {
		switch {
		case !strings.ContainsRune(line, delimiter):
			run, first = 0, i+1
		case delimiter == ',' && isSpaced(line, delimiter):
			run++
		default:
			run += 3
		}
		if run > score && (i > first || i == 0 || i == len(lines)-1) {
			score, count = run, strings.Count(lines[first], string(delimiter))
		}
	}
	return score, count
}

// skipComments returns rows without the comments at their start. "# of items,name" above two columns is a header.
func skipComments(rows []csvRow) []csvRow {
	for len(rows) > 1 && rows[0].isComment() && (rows[0].filled == 1 || rows[1].isComment() || len(rows[0].cells) != len(rows[1].cells)) {
		rows = rows[1:]
	}
	return rows
}

func (row csvRow) isComment() bool {
	return strings.HasPrefix(row.cells[0]+" ", "# ") || strings.HasPrefix(row.cells[0], "##")
}

// findHeader returns the index of the first row that is no title. A title has one value. It may have two, such as
// "Account:,42", if an empty row separates it from a wider table.
func findHeader(rows []csvRow) int {
	rows = rows[:min(len(rows), layoutRows)]
	if at := slices.IndexFunc(rows, func(row csvRow) bool { return row.filled > 2 }); at > 0 {
		above := slices.MaxFunc(rows[:at], func(a, b csvRow) int { return a.width - b.width })
		isTable := at+1 < len(rows) || rows[at].width > above.width+1 // and not a last row with a stray delimiter
		if rows[at].afterEmpty && rows[at].width > above.width && isTable && !mayBeTable(rows[:at], len(rows)-at) {
			return at
		}
	}
	return max(0, slices.IndexFunc(rows, func(row csvRow) bool {
		return row.filled > 1 || row.width == 2 && len(row.cells) == 2 // a column of row labels often has no name
	}))
}

// mayBeTable reports whether a block of supposed titles may be the table itself, with a footer of the given number of
// rows. Titles are few, or have labels such as "Account:".
func mayBeTable(block []csvRow, footer int) bool {
	if len(block) < 3 || slices.ContainsFunc(block, csvRow.hasLabel) {
		return false
	}
	lacksNumber := func(row csvRow) bool { return !row.hasNumber() }
	pairs := slices.DeleteFunc(slices.Clone(block), func(row csvRow) bool { return row.filled < 2 })
	return len(pairs) > max(footer, 3) || len(pairs) > 2 && lacksNumber(pairs[0]) && !slices.ContainsFunc(pairs[1:], lacksNumber)
}

// hasLabel reports whether the first cell ends with a colon, and the last does not.
func (row csvRow) hasLabel() bool {
	return strings.HasSuffix(row.cells[0], ":") && !strings.HasSuffix(row.cells[row.width-1], ":")
}

// checkHeader returns an error if there is reason to doubt that rows[at] is the header.
func checkHeader(rows []csvRow, at int, d csvDialect) error {
	header, below := rows[at], rows[at+1:min(len(rows), at+layoutRows)]
	if value := findValueInHeader(header, below); value != "" {
		return fmt.Errorf("line %d: expected a header, but %.50q looks like a value; set csv.skip_rows to %d if it is the header, or csv.columns if there is none",
			header.line, value, header.line-1)
	}
	var other csvRow
	switch {
	case at > 0 && !header.afterEmpty && header.mayBeData(rows[:at], below, d):
		header, other = rows[0], header
	case len(below) > 0 && header.mayBeTitle(below):
		other = below[0]
	default:
		return nil
	}
	return fmt.Errorf("the header may be line %d or line %d; set csv.skip_rows to %d or %d, and check csv.delimiter", header.line, other.line, header.line-1, other.line-1)
}

// findValueInHeader returns a cell of a supposed header that is a number, and so no likely name, or "". After the first
// column, periods such as 2026 are names. So are numbers in sequence, unless they begin this row and the next.
func findValueInHeader(header csvRow, below []csvRow) string {
	isNumbered := strings.Contains(strings.Join(header.cells, ",")+",", ",1,2,3,")
	for i, name := range header.cells {
		switch {
		case !numberCell.MatchString(name), i > 0 && (isNumbered || periodCell.MatchString(name)):
		case header.isInSequence(i) && (i > 0 || len(below) == 0 || !below[0].isInSequence(0)):
		default:
			return name
		}
	}
	return ""
}

// isInSequence reports whether cell i is one of three neighbours that count up, such as 07, 08 and 09.
func (row csvRow) isInSequence(i int) bool {
	const minLength = 3
	length, last := 0, 0
	for at := max(0, i+1-minLength); at < min(len(row.cells), i+minLength) && length < minLength; at++ {
		n, err := strconv.Atoi(strings.TrimSpace(row.cells[at]))
		switch {
		case err != nil:
			length = 0
		case n == last+1:
			length++
		default:
			length = 1
		}
		last = n
	}
	return length == minLength
}

// hasNumber reports whether a cell of the row is a number or a date, as is rare in a header.
func (row csvRow) hasNumber() bool { return slices.ContainsFunc(row.cells, numberCell.MatchString) }

// mayBeData reports whether a supposed header may be a row of a single column, such as Doe, John below "Full name".
func (row csvRow) mayBeData(titles, below []csvRow, d csvDialect) bool {
	first := titles[0].cells
	words := len(strings.Fields(first[0]))
	isTitle := len(titles) == 1 && len(first) > 1 || words > 2 || words == 2 && !d.spaced && len(below) > 0 // padded, or wordy
	return !isTitle && (len(below) == 0 || row.width < 4 && !slices.ContainsFunc(below, csvRow.hasNumber))
}

// mayBeTitle reports whether the first row below a supposed header looks like a header too: it has no numbers, and
// follows a label or a sentence, names columns that have no name yet, or starts a new block.
func (row csvRow) mayBeTitle(below []csvRow) bool {
	next := below[0]
	if next.hasNumber() {
		return false
	}
	isSentence := row.width > 1 && next.width > 1 && strings.HasPrefix(row.cells[1], " ") && !strings.HasPrefix(next.cells[1], " ")
	if row.hasLabel() || isSentence && len(below) > 1 && below[1].hasNumber() {
		return true
	}
	for i := 1; i < min(len(row.cells), next.width); i++ {
		if isBlank(row.cells[i]) && !isBlank(next.cells[i]) {
			return true
		}
	}
	startsBlock := next.afterEmpty && next.filled >= row.filled && len(below) > 1 && !below[1].afterEmpty
	return startsBlock && (row.filled == 1 || below[1].hasNumber())
}
