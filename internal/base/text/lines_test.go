package text

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
)

// joinRecords returns the records of input with | between them, and !LINE for an error.
func joinRecords(input string, limit int) string {
	var all []string
	for r := range Records(strings.NewReader(input), limit) {
		if r.Err != nil {
			r.Text = fmt.Appendf(nil, "!%d", r.Number)
		}
		all = append(all, string(r.Text))
	}
	return strings.Join(all, "|")
}

func TestRecords(t *testing.T) {
	for _, c := range [][2]string{
		{"{\n  \"z\": 0.10,\n\n  \"a\": \"} <\"\n}\n[\r\n\t1\r\n]", `{"z":0.10,"a":"} <"}|[1]`},
		{"[{\"a\":1},\n{\"a\":2}]\n", `[{"a":1},{"a":2}]`},
		{"{\"a\": 1}\n \n[info] up\n  at x\n{x\n[1] done", `{"a": 1}|[info] up|  at x|!5|[1] done`},
		{"[ OK ] up\n[2027-01-08 12:00:00,123] up\n[[link]]\n[1]\n[]", `[ OK ] up|[2027-01-08 12:00:00,123] up|[[link]]|[1]|[]`},
		{"{\"a\":\"x\n{\"b\":1}\n{\"c\":1,\n{\"d\":1}\n{\"e\":[", `!1|{"b":1}|!3|{"d":1}|!5`},
		{"{\"a\":1},\n{\"b\":1}\n{'c':1}\n{\"d\":1}{\"e\":1}\n{}", `!1|{"b":1}|!3|!4|{}`},
		{"[1,2,]\n[3]\n[\"a\n[4]\n[5", `!1|[3]|!3|[4]|!5`},
		{"{ // note\n  \"a\": [\n    1\n  ]\n}\n2", `!1|2`},
		{"{\r  \"a\": \"\u0085\u2028\"\r}\r\ufeff{}\r\n2\n", "{\"a\":\"\u0085\u2028\"}|{}|2"},
		{"{\"a\":\n{\"b\":1}\n{\"c\":1}\n", `!1|{"b":1}|{"c":1}`},
		{"{\n  \"a\": x,\n  \"b\": {\n  }\n}\n\"next\"", `!1|"next"`},
		{"{\n  \"a\": 1,\n}\n\"next\"", `!1|"next"`},
		{"{\n  \"a\": 1,\n{\n  \"b\": 2\n}", `!1|{"b":2}`},
		{"1\n{\n  \"a\": 1", `1|!2`},
		{"{\n  \"a\": \"\xfc\"\n}\n2", `!1|2`},
		{"[\n  1\n  2\n]", `!1`},
		{"[\n" + strings.Repeat("  1,\n", 100) + "  1\n]\n2", `!1|2`},
		{"[\n" + strings.Repeat("{},\n", 100) + "{}\n]\n2", `!1|2`},
		{"[{},\n" + strings.Repeat("{},\n", 100) + "{}]\n2", `!1|2`},
	} {
		if got := joinRecords(c[0], 100); got != c[1] {
			t.Errorf("%q: got %s, want %s", c[0], got, c[1])
		}
	}
}

// Waiting for more input would be a deadlock.
func TestRecordsDoNotReadAhead(t *testing.T) {
	for _, input := range []string{"{\n  \"a\": 1\n}\n", "[info] up\n", "{\n  x\n}\n", "{}\r", "{x}\n"} {
		synctest.Test(t, func(*testing.T) {
			open, _ := io.Pipe()
			for range Records(io.MultiReader(strings.NewReader(input), open), 100) {
				break
			}
		})
	}
}

func FuzzRecords(f *testing.F) {
	f.Add(`{"a":[1,{"b":"]\""}]}`)
	f.Add("{\n x\n[\n")
	f.Add("{\"a\":\r{}\r\n[1,\n{},\r\r\n]")
	f.Add(`[[],-1e5,null]`)
	f.Fuzz(func(t *testing.T, input string) {
		for r := range Records(strings.NewReader(input), 20) {
			if r.Err == nil && bytes.HasPrefix(r.Text, []byte("{")) && !json.Valid(r.Text) {
				t.Errorf("line %d is broken JSON, but was yielded as the text %q", r.Number, r.Text)
			}
		}
		var compact, indented bytes.Buffer
		if json.Compact(&compact, []byte(strings.ToValidUTF8(input, ""))) != nil {
			return
		}
		_ = json.Indent(&indented, compact.Bytes(), "", " ")
		if got := joinRecords(indented.String()+"\n1", 1<<30); got != compact.String()+"|1" {
			t.Errorf("got %s, want %s|1", got, &compact)
		}
	})
}
