package text

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"

	"golang.org/x/text/transform"
)

// Line is one line of a text, without its line ending.
type Line struct {
	Number int // from 1
	Text   []byte
	Err    error // why the line could not be read; includes the line number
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

// newUTF8Reader returns a reader of r as UTF-8 without a byte order mark, and reports whether r is in UTF-16. It never
// waits for input beyond the first line.
func newUTF8Reader(r io.Reader) (in *bufio.Reader, isUTF16 bool) {
	in = bufio.NewReader(r)
	prefix, _ := in.Peek(2) // the next read repeats an error
	switch from := encodingFromBOM(prefix); {
	case from != nil:
		return bufio.NewReader(transform.NewReader(in, from.NewDecoder())), true
	case bytes.Equal(prefix, bomUTF8[:2]):
		if prefix, _ = in.Peek(3); bytes.Equal(prefix, bomUTF8) {
			_, _ = in.Discard(3)
		}
	}
	return in, false
}

// readLine returns the next line without its line ending, and reports whether it is longer than limit. It returns
// io.EOF after the last line.
func readLine(in *bufio.Reader, limit int) (line []byte, tooLong bool, err error) {
	for {
		part, err := in.ReadSlice('\n')
		if tooLong = tooLong || len(line)+len(part) > limit+len("\r\n"); tooLong {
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
		line = bytes.TrimSuffix(bytes.TrimSuffix(line, []byte("\n")), []byte("\r"))
		return line, tooLong || len(line) > limit, err
	}
}

// Records is Lines without blank lines, and with each JSON object or array that spans several lines compacted into one.
// A record is yielded as soon as its last line has been read. Indented JSON that is invalid or longer than limit yields
// one error, and none of its lines.
func Records(r io.Reader, limit int) iter.Seq[Line] {
	return func(yield func(Line) bool) {
		pull, stop := iter.Pull(Lines(r, limit))
		defer stop()
		in := &recordReader{pull: pull, limit: limit}
		for line, ok := in.nextLine(); ok; line, ok = in.nextLine() {
			for _, record := range in.readRecords(line) {
				if !yield(record) {
					return
				}
			}
		}
	}
}

// recordReader feeds lines to a JSON decoder, which finds the end of a value.
type recordReader struct {
	pull       func() (Line, bool)
	limit      int
	unread     *Line // the result of the next call of nextLine
	skipping   bool  // inside a value that was reported as invalid
	afterComma bool  // the last line of that value so far ends in a comma

	lines  []Line // of the current value
	joined []byte // the same lines, without indentation
	offset int    // how much of joined the decoder has read
}

// nextLine returns the next line that is not blank.
func (r *recordReader) nextLine() (Line, bool) {
	if line := r.unread; line != nil {
		r.unread = nil
		return *line, true
	}
	for {
		if line, ok := r.pull(); !ok || line.Err != nil || len(bytes.TrimSpace(line.Text)) > 0 {
			return line, ok
		}
	}
}

func (r *recordReader) addLine(line Line) {
	r.lines = append(r.lines, line)
	r.joined = append(append(r.joined, bytes.TrimSpace(line.Text)...), '\n')
}

// Read implements io.Reader for the JSON decoder. It reads another line only when the decoder needs one.
func (r *recordReader) Read(p []byte) (int, error) {
	if r.offset == len(r.joined) {
		line, ok := r.nextLine()
		if !ok {
			return 0, io.EOF
		}
		r.addLine(line)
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

// readRecords returns the record that begins with first, or the lines that turned out not to be one JSON value.
func (r *recordReader) readRecords(first Line) []Line {
	if first.Err != nil {
		return []Line{first}
	}
	if r.skipping && (continuesValue(first) || r.afterComma) {
		r.afterComma = bytes.HasSuffix(first.Text, []byte(","))
		r.skipping = !closesValue(first)
		return nil
	}
	r.skipping = false
	if start := bytes.TrimSpace(first.Text); start[0] != '{' && start[0] != '[' || json.Valid(start) {
		return []Line{first}
	}
	r.lines, r.joined, r.offset = nil, nil, 0
	r.addLine(first)
	var compact bytes.Buffer
	err := json.NewDecoder(r).Decode(new(json.RawMessage))
	if err == nil {
		err = json.Compact(&compact, r.joined) // fails if anything follows the value on its last line
	}
	if err == nil {
		return []Line{{Number: first.Number, Text: compact.Bytes()}}
	}
	last := r.lines[len(r.lines)-1]
	tooLong := len(r.joined)-len(r.lines) > r.limit
	r.afterComma = bytes.HasSuffix(last.Text, []byte(","))
	isJSON := tooLong || len(bytes.Trim(first.Text, "{[ \t")) == 0 || slices.ContainsFunc(r.lines[1:], continuesValue)
	if len(r.lines) > 1 && last.Err == nil && !tooLong && !continuesValue(last) && !errors.Is(err, io.ErrUnexpectedEOF) {
		r.unread, r.lines = &last, r.lines[:len(r.lines)-1] // it may begin the next record
	}
	if !isJSON {
		return r.lines // text, such as "[info] started"
	}
	r.skipping = !closesValue(last)
	return []Line{{Number: first.Number, Err: fmt.Errorf("the JSON value that begins in line %d can't be read at line %d: %w", first.Number, last.Number, err)}}
}

// continuesValue reports whether a line looks like a later line of a JSON value.
func continuesValue(l Line) bool {
	return len(l.Text) > 0 && bytes.ContainsAny(l.Text[:1], " \t\",}]")
}

// closesValue reports whether a line looks like the last line of an indented JSON value.
func closesValue(l Line) bool { return string(l.Text) == "}" || string(l.Text) == "]" }
