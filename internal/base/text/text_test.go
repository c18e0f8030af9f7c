package text_test

import (
	"bytes"
	"errors"
	"io"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"

	"github.com/drm-cluster/drm/internal/base/text"
)

// encodeWithBOM encodes s as an editor does that writes a byte order mark.
func encodeWithBOM(t *testing.T, s string, as interface{ String(string) (string, error) }) []byte {
	t.Helper()
	saved, err := as.String(s)
	if err != nil {
		t.Fatal(err)
	}
	return []byte(saved)
}

var (
	little = unicode.UTF16(unicode.LittleEndian, unicode.UseBOM)
	big    = unicode.UTF16(unicode.BigEndian, unicode.UseBOM)
)

// Every supported encoding decodes to the same text.
func TestAsSaved(t *testing.T) {
	const input = "{\"name\": \"Bücher 👩‍🚀\"}\r\n"
	for name, b := range map[string][]byte{
		"UTF-8":                            []byte(input),
		"UTF-8 with a mark":                encodeWithBOM(t, input, unicode.UTF8BOM.NewEncoder()),
		"UTF-16 little endian, as Windows": encodeWithBOM(t, input, little.NewEncoder()),
		"UTF-16 big endian":                encodeWithBOM(t, input, big.NewEncoder()),
	} {
		if got, err := text.UTF8(b); err != nil || string(got) != input {
			t.Errorf("%s: read as %q, %v", name, got, err)
		}
	}
}

// Binary input and text in an unmarked encoding are refused, and the error names the likely encoding.
func TestRefused(t *testing.T) {
	unmarked := encodeWithBOM(t, `{"a": 1}`, little.NewEncoder())[2:]
	for want, b := range map[string][]byte{
		"is not valid UTF-8: byte 2 is 0xfc, as in files of a Windows code page": []byte("M\xfcnchen"),
		"seems to be in UTF-16 without a byte order mark":                        unmarked,
		"is in UTF-32": encodeWithBOM(t, "abc", utf32.UTF32(utf32.LittleEndian, utf32.UseBOM).NewEncoder()),
		"begins with a UTF-16 byte order mark, but is not valid UTF-16": []byte("\xff\xfea\x00\x00\xd8b\x00"), // half a character
	} {
		var is *text.Error
		if got, err := text.UTF8(b); !errors.As(err, &is) || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: read as %q, %v; it is to be refused since it %s", b, got, err, want)
		}
		if got := text.OrBytes(b); !bytes.Equal(got, b) {
			t.Errorf("%q: as bytes it became %q", b, got)
		}
	}
}

func read(t *testing.T, in io.Reader, limit int) (all []string) {
	t.Helper()
	for l := range text.Lines(in, limit) {
		if l.Err != nil {
			all = append(all, "ERROR "+l.Err.Error())
			continue
		}
		all = append(all, string(l.Text))
	}
	return all
}

// Lines don't depend on the encoding or on how reads split the input, and an invalid line affects only itself.
func TestLines(t *testing.T) {
	const input = "a1\r\n\r\n" + "toolong\nü\rsix666\r\n\r\u0085\u2028\rlast"
	want := "a1||ERROR line 3 has more than 6 bytes|ü|six666||\u0085\u2028|last"
	for name, b := range map[string][]byte{
		"UTF-8":             []byte(input),
		"UTF-8 with a mark": encodeWithBOM(t, input, unicode.UTF8BOM.NewEncoder()),
		"UTF-16":            encodeWithBOM(t, input, little.NewEncoder()),
		"UTF-16 big endian": encodeWithBOM(t, input, big.NewEncoder()),
	} {
		if got := strings.Join(read(t, bytes.NewReader(b), 6), "|"); got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
		if got := strings.Join(read(t, iotest.OneByteReader(bytes.NewReader(b)), 6), "|"); got != want {
			t.Errorf("%s, a byte at a time: got %s, want %s", name, got, want)
		}
	}
	if got := strings.Join(read(t, strings.NewReader("a\nM\xfcnchen\nb\n"), 100), "|"); !strings.HasPrefix(got, "a|ERROR line 2 is not valid UTF-8: byte 2") || !strings.HasSuffix(got, "|b") {
		t.Errorf("of a line in a code page between two others came %s", got)
	}
	broken := io.MultiReader(strings.NewReader("a\n"), iotest.ErrReader(errors.New("unplugged")))
	if got := strings.Join(read(t, broken, 100), "|"); got != "a|ERROR read line 2: unplugged" {
		t.Errorf("of an input that breaks came %s", got)
	}
}

// A line much longer than allowed is not kept.
func TestLongLineTakesNoMemory(t *testing.T) {
	tooLong := io.MultiReader(io.LimitReader(zeros{}, 1<<28), strings.NewReader("\nb"))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	got := read(t, tooLong, 1<<10)
	runtime.ReadMemStats(&after)
	if taken := after.TotalAlloc - before.TotalAlloc; len(got) != 2 || got[1] != "b" || taken > 1<<20 {
		t.Errorf("after a line of 256 MiB came %q, and %d bytes were taken", got, taken)
	}
}

// zeros is an endless line.
type zeros struct{}

func (zeros) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = '0'
	}
	return len(b), nil
}

// For any input, an accepted result is valid text, and decoding it again changes nothing.
func FuzzUTF8(f *testing.F) {
	f.Add([]byte("\xff\xfe{\x00}\x00"))
	f.Add([]byte("\xef\xbb\xbfa\r\n"))
	f.Add([]byte("a\x00b\x00"))
	f.Fuzz(func(t *testing.T, b []byte) {
		clean, err := text.UTF8(b)
		if err != nil {
			return
		}
		if again, err := text.UTF8([]byte("\xef\xbb\xbf" + string(clean))); err != nil || !bytes.Equal(again, clean) {
			t.Errorf("%q was read as %q, and that as %q, %v", b, clean, again, err)
		}
	})
}
