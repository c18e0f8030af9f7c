package httppoll

import (
	"bytes"
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources"
)

// maxCSVGrowth is the largest size of a table as JSON, in multiples of max_body. Each row repeats the header's names.
const maxCSVGrowth = 16

// csvRow is a row that has at least one value.
type csvRow struct {
	cells      []string
	line       int  // where the row starts
	filled     int  // cells that have a value
	width      int  // cells up to the last value
	afterEmpty bool // the row above is empty
}

// convertCSV converts a table into a JSON array of at most limit bytes, with an object for each row below the header.
func convertCSV(body []byte, contentType string, limit int) ([]byte, error) {
	doc, err := decodeCSV(body, contentType)
	if err = cmp.Or(rejectOtherFormats(doc), err); err != nil {
		return nil, err
	}
	doc, dialect, err := detectDialect(doc)
	if err != nil {
		return nil, err
	}
	rows, err := dialect.readRows(doc, false)
	if errors.Is(err, csv.ErrBareQuote) { // such as 5" disk
		rows, err = dialect.readRows(doc, true)
	}
	switch {
	case err != nil:
		return nil, err
	case len(rows) == 0:
		return []byte("[]"), nil
	case !strings.Contains(contentType, "csv") && dialect.isMessage(rows):
		return nil, fmt.Errorf("the body is a message in plain text, not a table%s", resources.Said(doc))
	}
	rows = skipComments(rows)
	at := findHeader(rows)
	if err := checkHeader(rows, at, dialect); err != nil {
		return nil, err
	}
	return encodeRows(rows[at], rows[at+1:], limit)
}

// isMessage reports whether rows are a text such as "Unauthorized", which would pass for a table and move the cursor.
func (d csvDialect) isMessage(rows []csvRow) bool {
	if !d.spaced && slices.ContainsFunc(rows, func(row csvRow) bool { return row.width > 1 }) {
		return false
	}
	return len(rows) == 1 || sentenceEnd().MatchString(rows[0].cells[rows[0].width-1])
}

var sentenceEnd = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(` \pL{4,}[.!]$`) }) // but not "Order no."

// markupStart matches the start of HTML or XML, but not a header such as <DATE>,<OPEN>.
var markupStart = regexp.MustCompile(`(?is)^<([!?]|html|.*(</|/>))`)

// rejectOtherFormats returns an error for the bodies that servers send in place of a table, often with status 200.
func rejectOtherFormats(doc []byte) error {
	doc = bytes.TrimSpace(doc)
	firstLine, _, _ := bytes.Cut(doc, []byte("\n"))
	switch {
	case bytes.IndexByte(doc, 0) >= 0:
		return errors.New("the body is binary, such as a workbook or an archive, not a table in text")
	case markupStart.Match(doc):
		return fmt.Errorf("the body is HTML or XML, such as an error or login page, not a table%s", resources.Said(doc))
	case len(doc) > 0 && (doc[0] == '{' || doc[0] == '[') && (resources.IsJSON(doc) || resources.IsJSON(firstLine)):
		return fmt.Errorf("the body is JSON, not a table%s", resources.Said(doc))
	}
	return nil
}

// readRows returns the rows of doc that are not empty. With lazyQuotes, values may contain unescaped quotes, but no line
// breaks, because a quote that is never closed would swallow the rows below it.
func (d csvDialect) readRows(doc []byte, lazyQuotes bool) (rows []csvRow, err error) {
	r := csv.NewReader(bytes.NewReader(doc))
	r.Comma, r.TrimLeadingSpace, r.LazyQuotes, r.FieldsPerRecord = d.delimiter, d.spaced, lazyQuotes, -1
	for nextLine := 1; ; {
		cells, err := r.Read()
		if errors.Is(err, io.EOF) {
			return rows, nil
		} else if err != nil {
			return nil, err
		}
		row, breaks := csvRow{cells: cells}, 0
		row.line, _ = r.FieldPos(0)
		for i, cell := range cells {
			if breaks += strings.Count(cell, "\n"); !isBlank(cell) {
				row.filled, row.width = row.filled+1, i+1
			}
		}
		if lazyQuotes && breaks > 0 {
			return nil, fmt.Errorf("line %d: the end of a quoted value is unclear, because the table has unescaped quotes", row.line)
		}
		if row.filled > 0 {
			row.afterEmpty, nextLine = row.line > nextLine, row.line+breaks+1
			rows = append(rows, row)
		}
	}
}

func isBlank(cell string) bool { return strings.TrimSpace(cell) == "" }

// encodeRows returns rows as JSON, with the members in the order of the columns. It omits repetitions of the header, and
// empty cells of columns without a name.
func encodeRows(header csvRow, rows []csvRow, limit int) ([]byte, error) {
	names, out := nameColumns(header.cells), []byte("[")
	// A surplus empty cell is harmless if every row has it. Otherwise an unquoted delimiter may have shifted the values.
	isRagged := slices.ContainsFunc(rows, func(row csvRow) bool { return len(row.cells) != len(rows[0].cells) })
	for _, row := range rows {
		if len(row.cells) < header.width || row.width > len(names) || isRagged && len(row.cells) > len(names) {
			return nil, fmt.Errorf("line %d: the header in line %d has %d columns, but this row has %d; look for a missing or unquoted delimiter, or for text around the table",
				row.line, header.line, len(names), len(row.cells))
		}
		if header.filled > 1 && slices.Equal(row.cells, header.cells) {
			continue
		}
		separator := byte('{')
		for i, cell := range row.cells[:max(row.width, header.width)] {
			if !isBlank(cell) || !isBlank(header.cells[i]) {
				out = append(scan.AppendText(append(out, separator), names[i]), ':')
				out, separator = scan.AppendText(out, cell), ','
			}
		}
		if out = append(out, "},"...); len(out) > limit {
			return nil, fmt.Errorf("line %d: as JSON, the rows take more than %d times max_body; raise max_body", row.line, maxCSVGrowth)
		}
	}
	return append(bytes.TrimSuffix(out, []byte(",")), ']'), nil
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
