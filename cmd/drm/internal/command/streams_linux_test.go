package command

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

func TestReadCursors(t *testing.T) {
	largest := `{"a":"` + strings.Repeat("x", maxCursorBytes-8) + `"}`
	for name, c := range map[string]struct {
		input  string
		values int
		err    error
	}{
		"nothing":            {"", 0, nil},
		"any separator":      {"{}{\n\"n\": 1\n}\r\n{}\n", 3, nil},
		"limit is per value": {largest + largest, 2, nil},
		"too large":          {"{} " + largest, 1, errCursorTooLarge},
		"only whitespace":    {strings.Repeat("\n", 2*maxCursorBytes), 0, errCursorTooLarge},
		"number":             {"{} 1 {}", 1, errNotAnObject},
		"truncated":          {`{}{"n":`, 1, io.ErrUnexpectedEOF},
	} {
		values := 0
		if err := readCursors(strings.NewReader(c.input), func(json.RawMessage) { values++ }); values != c.values || !errors.Is(err, c.err) {
			t.Errorf("%s: %d values and %v, want %d and %v", name, values, err, c.values, c.err)
		}
	}
}

// A number has no end of its own, so it must be refused before the next read.
func TestBareNumberIsRefusedAtOnce(t *testing.T) {
	input := io.MultiReader(strings.NewReader("{}\n12"), iotest.ErrReader(errors.New("the command has written no more")))
	if err := readCursors(input, func(json.RawMessage) {}); !errors.Is(err, errNotAnObject) {
		t.Errorf("got %v, want %v", err, errNotAnObject)
	}
}

// Neither the cursors nor the last line depend on how a command's output is split into reads.
func FuzzCommandOutput(f *testing.F) {
	for _, seed := range []string{`{"n":1}{"n":2}`, "{}\n[1]", "first\nlast\n \n", "\xff{"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, output []byte) {
		read := func(split func(io.Reader) io.Reader) (result string) {
			_ = readCursors(split(bytes.NewReader(output)), func(value json.RawMessage) {
				if json.Unmarshal(value, new(map[string]json.RawMessage)) != nil {
					t.Errorf("%q is not an object", value)
				}
				result += string(value)
			})
			relay := &stderrRelay{to: io.Discard}
			_, _ = io.Copy(relay, split(bytes.NewReader(output)))
			return result + string(relay.last)
		}
		if whole, bytewise := read(iotest.DataErrReader), read(iotest.OneByteReader); whole != bytewise {
			t.Errorf("read at once: %q; byte by byte: %q", whole, bytewise)
		}
	})
}

// The pipe's write end stays open, as it does when a process outside the command holds it.
func TestRelayKeepsTheLastLine(t *testing.T) {
	for output, want := range map[string]string{
		"first\nlast\r\n\n":                          "last",
		"first\nno newline":                          "no newline",
		"GET https://me:hunter2@example.com/\n":      "example.com",
		"\x1b[31mred\x1b[0m text":                    "red text",
		"TypeError: no\n  at f\n\nNode.js v20.1.0\n": "TypeError: no",
		"start " + strings.Repeat("word ", 1_000):    "start word",
	} {
		p, err := openPipe()
		if err != nil {
			t.Fatal(err)
		}
		_, _ = p.writer.WriteString(output)
		p.finish()
		var copied strings.Builder
		relay := relayStderr(p, &copied, "")
		<-relay.done
		got := relay.awaitLastLine(t.Context(), "/proc/1/fd/9")
		if !strings.Contains(got, want) || strings.Contains(got, "first") || strings.Contains(got, "hunter2") || len(got) > maxLineBytes {
			t.Errorf("the last line of %.50q is %.50q", output, got)
		}
		if copied.String() != output {
			t.Errorf("%.50q was copied as %.50q", output, &copied)
		}
	}
}
