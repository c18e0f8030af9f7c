package httppoll

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/drm-cluster/drm/resources/internal/lazy"
)

// adviceUnparsed is the remedy for a file that no field of csv makes readable.
const adviceUnparsed = "if the file is always like this, remove format to get it unparsed"

// csvFile splits the text of a table into rows.
type csvFile struct {
	csvDialect

	text     []byte // without the skipped lines
	document *lazy.Document
	skipped  int // lines before text
	// lazyQuotes allows unescaped quotes in values, but no line breaks, because a quote that is never closed would swallow
	// the rows below it.
	lazyQuotes bool

	// splitRow reuses these.
	buffer   bufio.Reader
	splitter *csv.Reader
}

// csvRow is a row that has at least one value.
type csvRow struct {
	cells      []string
	from, to   int  // its range in csvFile.text
	line       int  // where the row starts
	filled     int  // cells that have a value
	width      int  // cells up to the last value
	afterEmpty bool // the row above is empty
	isEnded    bool // by a line break
}

// openFile skips csv.skip_rows of a text in UTF-8, and finds the dialect of the rest.
func (c *csvSpec) openFile(doc []byte, maxBody int, g *guesses) (f *csvFile, err error) {
	f = &csvFile{}
	f.text, f.delimiter = cutSepLine(doc)
	for f.text = normalizeLineEnds(f.text); f.skipped < c.SkipRows; f.skipped++ {
		if len(f.text) == 0 {
			return nil, fmt.Errorf("the body has only %d lines, and csv.skip_rows is %d%s", f.skipped, c.SkipRows, quoteBody(doc))
		}
		_, f.text, _ = bytes.Cut(f.text, []byte("\n"))
	}
	f.document = lazy.NewDocument(f.text, maxBody)
	if given := []rune(c.Delimiter); len(given) > 0 {
		f.csvDialect = csvDialect{delimiter: given[0], spaced: len(given) > 1}
		return f, nil
	}
	f.csvDialect, err = detectDialect(f.text, f.delimiter)
	if err == nil {
		g.add("csv.delimiter", "%q", f.csvDialect)
	}
	return f, err
}

func (f *csvFile) newReader(from io.Reader) *csv.Reader {
	r := csv.NewReader(from)
	r.Comma, r.TrimLeadingSpace, r.LazyQuotes, r.FieldsPerRecord = f.delimiter, f.spaced, f.lazyQuotes, -1
	return r
}

// readRows calls visit for each row that is not empty, until either fails.
func (f *csvFile) readRows(visit func(csvRow) error) error {
	in := &cellCounter{from: bytes.NewReader(f.text), delimiter: []byte(string(f.delimiter)), document: f.document}
	for r, nextLine := f.newReader(in), f.skipped+1; ; in.cells = 0 {
		from := int(r.InputOffset())
		cells, err := r.Read()
		if err != nil {
			return f.explainError(err)
		}
		line, _ := r.FieldPos(0)
		row, breaks := csvRow{cells: cells, from: from, to: int(r.InputOffset()), line: f.skipped + line}, 0
		for i, cell := range cells {
			if breaks += strings.Count(cell, "\n"); !isBlank(cell) {
				row.filled, row.width = row.filled+1, i+1
			}
		}
		if f.lazyQuotes && breaks > 0 {
			return fmt.Errorf("line %d: the end of a quoted value is unclear, because the table has unescaped quotes; check csv.delimiter; %s", row.line, adviceUnparsed)
		}
		if row.filled == 0 {
			continue
		}
		row.afterEmpty, row.isEnded, nextLine = row.line > nextLine, f.text[row.to-1] == '\n', row.line+breaks+1
		if err := visit(row); err != nil {
			return err
		}
	}
}

// explainError returns the result of readRows for an error of its reader.
func (f *csvFile) explainError(err error) error {
	if malformed, ok := errors.AsType[*csv.ParseError](err); ok {
		return fmt.Errorf("line %d: %w; the download may be cut short, or csv.delimiter or csv.skip_rows may be needed; %s",
			f.skipped+malformed.StartLine, malformed.Err, adviceUnparsed)
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// readStart returns the rows in which the layout is detected: any comments, and enough rows after them.
func (f *csvFile) readStart() (rows []csvRow, err error) {
	const maxBytes, minRows = 4 * layoutBytes, 3
	errEnough, others := errors.New("enough rows"), 0
	err = f.readRows(func(row csvRow) error {
		if rows = append(rows, row); !row.isComment() {
			others++
		}
		if others == 2*layoutRows || row.to > maxBytes && len(rows) >= minRows {
			return errEnough
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		err = nil
	}
	return rows, err
}

// splitRow returns the cells in the text of a row that readRows has visited. The slice is valid until the next call.
func (f *csvFile) splitRow(text []byte) []string {
	f.buffer.Reset(bytes.NewReader(text))
	if f.splitter == nil {
		f.splitter = f.newReader(&f.buffer)
		f.splitter.ReuseRecord = true
	}
	cells, _ := f.splitter.Read()
	return cells
}

// cellCounter fails before a csv.Reader has read a row of millions of cells, for each of which that needs 40 bytes.
type cellCounter struct {
	from      io.Reader
	delimiter []byte
	document  *lazy.Document
	cells     int // since the caller has reset it
}

func (c *cellCounter) Read(to []byte) (int, error) {
	n, err := c.from.Read(to)
	c.cells += bytes.Count(to[:n], c.delimiter)
	return n, cmp.Or(c.document.CheckLength(c.cells), err)
}

func isBlank(cell string) bool { return strings.TrimSpace(cell) == "" }
