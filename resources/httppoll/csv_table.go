package httppoll

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"
	"unicode"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/lazy"
)

// table holds the rows below a header, each as a lazy.Value. A row is an object with the members in the order of the
// columns, without the empty cells of columns that have no name.
type table struct {
	rows     []any
	jsonSize int64 // of rows, not counting escapes

	file      *csvFile
	format    lazy.Format
	header    csvRow
	names     []string
	namesSize int    // the JSON of a row without its values
	namesHash uint64 // of names, without which the text of a row says nothing

	lengths      map[int]bool // the numbers of cells that rows have
	hasEmptyRows bool         // between the rows
	firstShort   csvRow       // the first row that lacks its last cells; zero if there is none
	firstLong    csvRow       // the same for surplus empty cells
	footer       []csvRow     // lines of text that no row has followed so far
}

func newTable(file *csvFile, header csvRow) *table {
	t := &table{rows: []any{}, file: file, header: header, names: nameColumns(header.cells), lengths: map[int]bool{}}
	t.format = lazy.Format{Document: file.document, Parse: t.parseRow, Encode: func(v lazy.Value) []byte { return t.appendRow(nil, v) }}
	t.namesHash = hashKey(shortHash(t.names...))
	for _, name := range t.names[:header.width] {
		t.namesSize += len(`"":""`) + len(name)
	}
	return t
}

// addRows validates and adds the rows below the header. It omits repetitions of the header, and text below the table.
func (t *table) addRows() error {
	return t.file.readRows(func(row csvRow) error {
		if row.line <= t.header.line || t.header.filled > 1 && slices.Equal(row.cells, t.header.cells) {
			return nil
		}
		if t.mayBeFooter(row) {
			t.footer = append(t.footer, row)
			return nil
		}
		above := t.footer
		t.footer = nil
		for _, row := range above {
			if err := t.addRow(row); err != nil {
				return err
			}
		}
		return t.addRow(row)
	})
}

// mayBeFooter reports whether a row is text such as "Source: our office, 2026", if no row follows. Such a line doesn't
// fit the header, and is set apart: by an empty row, or as a complete line of several words in a table of full rows.
func (t *table) mayBeFooter(row csvRow) bool {
	fits := len(row.cells) >= t.header.width && row.width <= len(t.names)
	if fits || t.header.line == 0 || len(t.footer) == layoutRows {
		return false
	}
	text := strings.Join(row.cells, string(t.file.delimiter))
	if !strings.ContainsFunc(text, unicode.IsLetter) || len(row.cells) > 1 && !isSpaced(text, t.file.delimiter) {
		return false
	}
	isPhrase := len(row.cells) < t.header.width && len(strings.Fields(row.cells[0])) > 1
	return t.isSetApart(row) || len(t.footer) > 0 && t.isSetApart(t.footer[0]) || len(t.footer) == 0 && isPhrase && row.isEnded && t.firstShort.line == 0
}

// isSetApart reports whether a row follows the table's only empty row.
func (t *table) isSetApart(row csvRow) bool { return row.afterEmpty && !t.hasEmptyRows }

// addRow validates and adds a row.
func (t *table) addRow(row csvRow) error {
	switch n := len(row.cells); {
	case row.width > len(t.names):
		return t.rejectLongRow(row)
	case n < t.header.width && !row.isEnded && !t.lengths[n]:
		return fmt.Errorf("%s, and no line break, so the download seems to be cut short; %s", t.compareRow(row), adviceUnparsed)
	case n < t.header.width && t.firstShort.line == 0:
		t.firstShort = row
	case n > len(t.names) && t.firstLong.line == 0:
		t.firstLong = row
	}
	t.lengths[len(row.cells)], t.hasEmptyRows = true, t.hasEmptyRows || row.afterEmpty && len(t.rows) > 0
	// A surplus empty cell is harmless if every row has it. Otherwise an unquoted delimiter may have shifted the values.
	if t.firstLong.line != 0 && len(t.lengths) > 1 {
		return t.rejectLongRow(t.firstLong)
	}
	t.rows = append(t.rows, t.format.Defer(row.from, row.to))
	t.jsonSize += int64(len("{}") + t.namesSize + row.to - row.from)
	return t.file.document.CheckLength(len(t.rows))
}

// compareRow describes a row whose length differs from the header's.
func (t *table) compareRow(row csvRow) string {
	header := fmt.Sprintf("the header in line %d", t.header.line)
	if t.header.line == 0 {
		header = "csv.columns"
	}
	return fmt.Sprintf("line %d: %s has %d columns, but this row has %d", row.line, header, len(t.names), len(row.cells))
}

func (t *table) rejectLongRow(row csvRow) error {
	return fmt.Errorf("%s; check csv.delimiter and csv.skip_rows, or skip the header and name %d columns in csv.columns", t.compareRow(row), len(row.cells))
}

// describeGuesses adds to g what the table's layout owes to guesses.
func (t *table) describeGuesses(given *csvSpec, g *guesses) {
	if t.header.line > 0 && given.SkipRows == detectHeader {
		g.add("csv.skip_rows", "%d, so the header is line %d", t.header.line-1, t.header.line)
		g.add("csv.columns", "%.1000s", strings.Join(t.names, ", "))
	}
	if t.firstShort.line > 0 {
		g.add("csv", "rows such as line %d lack their last cells, which are read as empty", t.firstShort.line)
	}
	if len(t.footer) > 0 {
		g.add("csv", "the text from line %d on is no part of the table; with csv.columns, it would be", t.footer[0].line)
	}
}

// listMembers yields the names and the values of a row.
func (t *table) listMembers(row lazy.Value) iter.Seq2[string, string] {
	return func(yield func(name, value string) bool) {
		cells := t.file.splitRow(row.Text())
		for i, name := range t.names[:min(len(t.names), max(len(cells), t.header.width))] {
			value := ""
			if i < len(cells) {
				value = cells[i]
			}
			if (!isBlank(t.header.cells[i]) || !isBlank(value)) && !yield(name, value) {
				return
			}
		}
	}
}

// parseRow is lazy.Format.Parse.
func (t *table) parseRow(row lazy.Value) any {
	members := make(map[string]any, t.header.filled)
	for name, value := range t.listMembers(row) {
		members[name] = value
	}
	return members
}

// appendRow appends the JSON of a row to out.
func (t *table) appendRow(out []byte, row lazy.Value) []byte {
	separator := byte('{')
	for name, value := range t.listMembers(row) {
		out = append(scan.AppendText(append(out, separator), name), ':')
		out, separator = scan.AppendText(out, value), ','
	}
	return append(out, '}')
}

// encodeRows returns the JSON of all rows.
func (t *table) encodeRows() []byte {
	out := append(make([]byte, 0, t.jsonSize+t.jsonSize/16+2), '[')
	for _, row := range t.rows {
		out = append(t.appendRow(out, row.(lazy.Value)), ',')
	}
	return append(bytes.TrimSuffix(out, []byte(",")), ']')
}

// nameColumns returns a distinct name for each cell of a header. The header a,,a gives a, column_2 and a_3.
func nameColumns(header []string) []string {
	names, firstAt := make([]string, len(header)), map[string]int{}
	for i, cell := range slices.Backward(header) {
		names[i] = strings.TrimSpace(cell)
		firstAt[names[i]] = i + 1
	}
	for i, name := range names {
		for name == "" || firstAt[name] != 0 && firstAt[name] != i+1 {
			name = fmt.Sprintf("%s_%d", cmp.Or(name, "column"), i+1)
		}
		names[i] = name
	}
	return names
}
