package httppoll

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/polling"
)

// csvSpec is the field "csv". Each of its fields replaces a guess.
type csvSpec struct {
	Delimiter string   `json:"delimiter"`                       // one character, and a space if one follows it in the file
	SkipRows  int      `json:"skip_rows" min:"-1" max:"100000"` // lines above the table
	Columns   []string `json:"columns"`                         // the table has no header
}

// detectHeader is the default of csv.skip_rows.
const detectHeader = -1

// check validates the fields for a spec with the given format.
func (c *csvSpec) check(format string) error {
	delimiter, size := utf8.DecodeRuneInString(c.Delimiter)
	isUsable := !strings.ContainsRune("\x00\"\r\n\ufffd", delimiter) && (c.Delimiter[size:] == "" || c.Delimiter[size:] == " " && delimiter > ' ')
	isSet := c.Delimiter != "" || c.SkipRows != detectHeader || len(c.Columns) > 0
	return errors.Join(
		specs.InvalidIf(isSet && format != formatCSV, "csv", `is given, but format is not "csv"`),
		specs.InvalidIf(c.Delimiter != "" && !isUsable, "csv.delimiter", `must be one character other than a quote or a line break, such as ";" or "\t"`),
		specs.InvalidIf(!slices.Equal(nameColumns(c.Columns), c.Columns), "csv.columns", "must have different names, none of them empty or with spaces around it"),
	)
}

// readTable validates the CSV in doc, which is UTF-8, and finds its rows. It adds what it has guessed to g.
func (s *spec) readTable(doc []byte, contentType string, g *guesses) (*table, error) {
	if err := rejectOtherFormats(doc, s.Charset != ""); err != nil {
		return nil, err
	}
	file, err := s.CSV.openFile(doc, int(s.MaxBody), g)
	if err != nil {
		return nil, err
	}
	t, err := s.CSV.findRows(file, contentType)
	if errors.Is(err, csv.ErrBareQuote) { // such as 5" disk
		file.lazyQuotes = true
		t, err = s.CSV.findRows(file, contentType)
	}
	if t != nil {
		t.describeGuesses(&s.CSV, g)
	}
	if err == nil && t.jsonSize > s.limitTableSize() {
		err = fmt.Errorf(`as JSON, the rows take %d MiB, and max_body allows %d; raise max_body, or deliver single rows with emit "items"`,
			t.jsonSize>>20, s.limitTableSize()>>20)
	}
	return t, err
}

// limitTableSize returns the largest size of a table as JSON, in which each row repeats the names of the columns.
func (s *spec) limitTableSize() int64 {
	maxBody := int64(max(s.MaxBody, polling.Defaults().MaxBody))
	switch {
	case s.listsItems(): // only time is spent
		return 64 * maxBody
	case !s.Transform.Empty(): // the result is usually small
		return 16 * maxBody
	}
	return 2 * maxBody // the table is one message, which the sink copies
}

// findRows returns the table in a file. After an error, the table may be nil.
func (c *csvSpec) findRows(file *csvFile, contentType string) (*table, error) {
	start, err := file.readStart()
	switch {
	case err != nil:
		return nil, err
	case len(start) == 0:
		return newTable(file, csvRow{}), nil
	case !strings.Contains(contentType, "csv") && len(c.Columns) != 1 && file.isMessage(start):
		return nil, fmt.Errorf("the body is a message in plain text, not a table%s; if it is a single column, name that in csv.columns", quoteBody(file.text))
	}
	header, err := c.chooseHeader(start, file.csvDialect)
	if err != nil {
		return nil, err
	}
	t := newTable(file, header)
	return t, t.addRows()
}

// chooseHeader returns the row that names the columns, given the first rows of a file. Its line is 0 for csv.columns.
func (c *csvSpec) chooseHeader(start []csvRow, d csvDialect) (csvRow, error) {
	switch n := len(c.Columns); {
	case n > 0:
		return csvRow{cells: c.Columns, filled: n, width: n}, nil
	case c.SkipRows != detectHeader:
		return start[0], nil
	}
	start = skipComments(start)
	at := findHeader(start)
	return start[at], checkHeader(start, at, d)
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
// isText allows NUL, with which some exports pad their values.
func rejectOtherFormats(doc []byte, isText bool) error {
	doc = bytes.TrimSpace(doc)
	firstLine, _, _ := bytes.Cut(doc, []byte("\n"))
	switch {
	case !isText && bytes.IndexByte(doc, 0) >= 0:
		return errors.New("the body has a NUL, so it seems to be binary, such as a workbook or an archive; if it is text, " + adviceCharset)
	case markupStart.Match(doc):
		return fmt.Errorf("the body is HTML or XML, such as an error or login page, not a table%s", quoteBody(doc))
	case len(doc) > 0 && (doc[0] == '{' || doc[0] == '[') && (scan.Valid(doc) || scan.Valid(firstLine)):
		return fmt.Errorf("the body is JSON, not a table%s", quoteBody(doc))
	}
	return nil
}
