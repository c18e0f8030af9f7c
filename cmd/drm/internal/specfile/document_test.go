package specfile

import (
	"bytes"
	"strings"
	"testing"
)

func TestReadDocuments(t *testing.T) {
	for _, test := range []struct {
		name, file string
		yaml       bool
		want       string // documents, separated by |
		err        string
	}{
		{"JSON stays as it is", "{ \"a\" : 1.50 }\n", false, "{ \"a\" : 1.50 }\n", ""},
		{"several of JSON", "{\"a\":1}\n{\"b\":2}\n", false, `{"a":1}|{"b":2}`, ""},
		{"broken JSON is returned", "{\"a\":1}\n{\"b\":,}", false, "{\"a\":1}|\n{\"b\":,}", ""},
		{"other line ends", "{\"a\":\r\"\u2028\"}\r{\"b\":\r\n2}", false, "{\"a\":\n\"\u2028\"}|{\"b\":\n2}", ""},
		{"nothing", " \n", false, "", ""},
		{"every digit", "id: 123456789012345678901234567890\nprice: 0.10000000000000000000001\nrate: 1.50", false, `{"id":123456789012345678901234567890,"price":0.10000000000000000000001,"rate":1.50}`, ""},
		{"JSON types", "b: true\na: [~, 'x', \"5\", 2026-12-31, <b>, yes]", false, `{"b":true,"a":[null,"x","5","2026-12-31","<b>","yes"]}`, ""},
		{"several of YAML", "---\na: 1\n---\n# nothing\n---\nb: 2\n", false, `{"a":1}|{"b":2}`, ""},
		{"aliases", "a: &x {b: 1}\nc: *x", false, `{"a":{"b":1},"c":{"b":1}}`, ""},
		{"YAML that begins as JSON does", "{a: 1}", true, `{"a":1}`, ""},
		{"lines of text", "a: |\n  one\n  two\n", false, `{"a":"one\ntwo\n"}`, ""},
		{"a member twice", "a: 1\na: 2", false, "", `line 2: "a" is given twice`},
		{"a lone tag", "a: 1\r\nä: ! data.test", false, "", "line 2: YAML reads ! as a tag"},
		{"a lone tag after an anchor", "a: [b, &x ! c]", false, "", "! as a tag"},
		{"a lone tag before quotes", "a:\n  ! 'b'", false, "", "! as a tag"},
		{"a tag on a list", "a: !not [b]", false, "", "!not as a tag"},
		{"a tag on a name", "!a b: c", false, "", "!a as a tag"},
		{"text that is an anchor", "a: &b", false, "", "& as an anchor"},
		{"no tags", "a: '! b'\nc: d && ! e\nf: |-\n  ! g\nh: !!str 1", false, `{"a":"! b","c":"d && ! e","f":"! g","h":"1"}`, ""},
		{"an explicit null", "a: 1\n---\nnull", false, `{"a":1}|null`, ""},
		{"no number of JSON", "a: 1\nb: 010", false, "", "line 2: write the number 010 as JSON does"},
		{"no number at all", "a: .inf", false, "", "line 1: write the number .inf"},
		{"a merge", "a: &x {b: 1}\nc:\n  <<: *x", false, "", "line 3: merge keys (<<) are not supported"},
		{"a tab", "a:\n\tb: c", false, "", "indenting tabs"},
		{"JSON with a comment", "// a\n{}", false, "// a\n{}", ""},
		{"no YAML", "a: b: c", false, "", "mapping values"},
		{"an alias within itself", "a: &x [*x]", false, "", "too long"},
		{"a list as a name", "[a]: 1", true, "", "must be a scalar"},
		{"another's tag", "a: !vault x", false, "", "!vault"},
		{"a code page", "a: \xe4", false, "", "UTF-8"},
	} {
		t.Run(test.name, func(t *testing.T) {
			all, err := readDocuments([]byte(test.file), test.yaml)
			var got [][]byte
			for _, one := range all {
				got = append(got, one.JSON)
			}
			if (err == nil) != (test.err == "") || err != nil && !strings.Contains(err.Error(), test.err) {
				t.Errorf("error %v, want %q", err, test.err)
			}
			if output := string(bytes.Join(got, []byte("|"))); output != test.want {
				t.Errorf("read as %s, want %s", output, test.want)
			}
		})
	}
}
