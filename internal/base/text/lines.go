package text

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/text/transform"
)

// WithLF returns a copy of b in which every line ends with LF. A line may end with LF, CRLF or CR. U+0085 and U+2028
// are text, because JSON strings may contain them.
func WithLF(b []byte) []byte {
	return bytes.ReplaceAll(bytes.ReplaceAll(b, []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n"))
}

// lfReader applies WithLF to a stream. It doesn't wait for the byte after a CR.
type lfReader struct {
	from    io.Reader
	afterCR bool // the last byte was CR, so an LF belongs to the same line end
}

// Read implements io.Reader.
func (r *lfReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	chunk := p[:n]
	if r.afterCR {
		chunk = bytes.TrimPrefix(chunk, []byte("\n"))
	}
	if n > 0 {
		r.afterCR = p[n-1] == '\r'
	}
	if bytes.IndexByte(chunk, '\r') >= 0 {
		chunk = WithLF(chunk)
	}
	return copy(p, chunk), err
}

// ReadLines returns the lines of a text file, without their line ends. Errors name the file.
func ReadLines(path string) ([]string, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if b, err = UTF8(b); err != nil {
		return nil, fmt.Errorf("%s %w", path, err)
	}
	return strings.Split(string(WithLF(b)), "\n"), nil
}

// Line is one line of a text, without its line ending.
type Line struct {
	Number int // from 1
	Text   []byte
	Err    error // why the line could not be read; includes the line number
	IsJSON bool  // it begins like a JSON object or array; only Records sets it
}

// Lines yields the lines of r as they arrive. A line that is longer than limit bytes, or is not valid text, has Err set
// and doesn't affect later lines; at most limit bytes of it are buffered. A read error is yielded as the last line.
func Lines(r io.Reader, limit int) iter.Seq[Line] {
	return func(yield func(Line) bool) {
		in, isUTF16 := newUTF8Reader(r)
		for n := 1; ; n++ {
			line, tooLong, err := readLine(in, limit)
			if errors.Is(err, io.EOF) {
				return
			}
			l := Line{Number: n}
			if err != nil {
				l.Err = fmt.Errorf("read line %d: %w", n, err)
				yield(l)
				return
			}
			switch l.Text, err = UTF8(line); {
			case tooLong:
				l.Err = fmt.Errorf("line %d has more than %d bytes", n, limit)
			case isUTF16 && bytes.Contains(line, replacement):
				l.Err = fmt.Errorf("line %d is not valid UTF-16; save it as UTF-8", n)
			case err != nil:
				l.Err = fmt.Errorf("line %d %w", n, err)
			}
			if !yield(l) {
				return
			}
		}
	}
}

// newUTF8Reader returns a reader of r as UTF-8 with LF, and reports whether r is in UTF-16. A byte order mark of UTF-8
// stays: each line may have one, if files were concatenated.
func newUTF8Reader(r io.Reader) (in *bufio.Reader, isUTF16 bool) {
	in = bufio.NewReader(r)
	prefix, _ := in.Peek(2) // the next read repeats an error
	if from := encodingFromBOM(prefix); from != nil {
		return bufio.NewReader(&lfReader{from: transform.NewReader(in, from.NewDecoder())}), true
	}
	return bufio.NewReader(&lfReader{from: in}), false
}

// readLine returns the next line without a byte order mark and its line end, and reports whether it is longer than
// limit. It returns io.EOF after the last line.
func readLine(in *bufio.Reader, limit int) (line []byte, tooLong bool, err error) {
	for {
		part, err := in.ReadSlice('\n')
		if tooLong = tooLong || len(line)+len(part) > limit+len("\ufeff\n"); tooLong {
			line = nil
		} else {
			line = append(line, part...)
		}
		if errors.Is(err, bufio.ErrBufferFull) {
			continue
		}
		if len(line) > 0 || tooLong {
			err = nil // the next read repeats the error
		}
		line = bytes.TrimPrefix(bytes.TrimSuffix(line, []byte("\n")), bomUTF8)
		return line, tooLong || len(line) > limit, err
	}
}

// Records is Lines without blank lines, and with each JSON object or array that spans several lines compacted into one.
// A line that begins like an object or an array is never text: if the value is invalid or longer than limit, it yields
// one error that names all its lines. A valid record is yielded as soon as its last line has been read.
func Records(r io.Reader, limit int) iter.Seq[Line] {
	return func(yield func(Line) bool) {
		pull, stop := iter.Pull(Lines(r, limit))
		defer stop()
		in := &recordReader{pull: pull, limit: limit}
		for line, ok := in.nextLine(); ok; line, ok = in.nextLine() {
			if line.IsJSON = jsonStart.Match(line.Text); line.IsJSON && !json.Valid(line.Text) {
				line.Text, line.Err = in.readValue(line)
			}
			if !yield(line) {
				return
			}
		}
	}
}

// jsonStart matches the start of a JSON object or array. Lines of logs begin with a bracket too, such as "[info] up"
// and "[1] done", so an array's first element must be followed by a comma or end the line, unless it has a quote or
// a brace.
var jsonStart = regexp.MustCompile(`^\s*(\{|\[[\s\[]*([{"]|(true|false|null|-?\d[-+.\deE]*)?[\s\]]*(,|$)))`)

// recordReader feeds lines to a JSON decoder, which finds the end of a value.
type recordReader struct {
	pull   func() (Line, bool)
	limit  int
	unread []Line // the next results of nextLine

	lines  []Line // of the current value, after its first
	joined []byte // all lines of the current value, without indentation
	offset int    // how much of joined the decoder has read
}

// nextLine returns the next line that is not blank.
func (r *recordReader) nextLine() (line Line, ok bool) {
	if len(r.unread) > 0 {
		line, r.unread = r.unread[0], r.unread[1:]
		return line, true
	}
	for {
		if line, ok = r.pull(); !ok || line.Err != nil || len(bytes.TrimSpace(line.Text)) > 0 {
			return line, ok
		}
	}
}

// Read implements io.Reader for the JSON decoder. It reads another line only when the decoder needs one.
func (r *recordReader) Read(p []byte) (int, error) {
	if r.offset == len(r.joined) {
		line, ok := r.nextLine()
		if !ok {
			return 0, io.EOF
		}
		r.lines = append(r.lines, line)
		r.joined = append(append(r.joined, '\n'), bytes.TrimSpace(line.Text)...)
		if line.Err != nil {
			return 0, line.Err
		}
		if len(r.joined)-len(r.lines) > r.limit {
			return 0, fmt.Errorf("it has more than %d bytes", r.limit)
		}
	}
	n := copy(p, r.joined[r.offset:])
	r.offset += n
	return n, nil
}

// readValue returns the JSON value that begins with first, compacted.
func (r *recordReader) readValue(first Line) ([]byte, error) {
	r.lines, r.joined, r.offset = nil, bytes.Clone(bytes.TrimSpace(first.Text)), 0
	var compact bytes.Buffer
	err := json.NewDecoder(r).Decode(new(json.RawMessage))
	if err == nil {
		err = json.Compact(&compact, r.joined) // fails if anything follows the value on its last line
	}
	if err == nil {
		return compact.Bytes(), nil
	}
	if len(r.lines) > 0 || !bytes.ContainsAny(r.joined[len(r.joined)-1:], "}]") { // the value may have more lines
		r.unread = append(r.lines, r.unread...) // after a line that was cut off, these are the next records
		if last := r.skipValue(first.Number); last > first.Number {
			return nil, fmt.Errorf("the JSON value that begins in line %d and ends in line %d is invalid: %w", first.Number, last, err)
		}
	}
	if len(r.lines) > 0 {
		err = io.ErrUnexpectedEOF // the decoder's error is about the next record
	}
	return nil, fmt.Errorf("line %d is not valid JSON: %w", first.Number, err)
}

// skipValue discards the later lines of an invalid value, so that none of its parts becomes a record. They are those
// that are indented or begin with punctuation, and the elements of an array without indentation. last is the number of
// the value's first line, and the result that of its last.
func (r *recordReader) skipValue(last int) int {
	for afterElement := false; ; {
		line, ok := r.nextLine()
		if !ok {
			return last
		}
		isInner := line.Err != nil || bytes.ContainsAny(line.Text[:1], " \t\",}]")
		isElement := !isInner && bytes.HasSuffix(line.Text, []byte(","))
		if !isInner && !isElement && !afterElement {
			r.unread = slices.Insert(r.unread, 0, line)
			return last
		}
		if last, afterElement = line.Number, isElement; string(line.Text) == "}" || string(line.Text) == "]" {
			return last
		}
	}
}
