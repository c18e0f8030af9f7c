package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/jsonschema-go/jsonschema"

	"github.com/drm-cluster/drm/cmd/drm/internal/specfile"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/spectest"
	"github.com/drm-cluster/drm/kinds"
)

// All files in examples, and the complete example on each kind's page, are valid.
func TestExamplesAreValid(t *testing.T) {
	flat, err := filepath.Glob("../../examples/*.json")
	if err != nil {
		t.Fatal(err)
	}
	deep, err := filepath.Glob("../../examples/*/*.json")
	if err != nil || len(flat) < 4 || len(deep) < 6 {
		t.Fatalf("examples %v %v (%v)", flat, deep, err)
	}
	code, stdout, stderr := callDRM(nil, append([]string{"validate"}, append(flat, deep...)...)...)
	if code != exitOK || strings.Count(stdout, ": ok\n") != len(flat)+len(deep) {
		t.Errorf("code %d\n%s%s", code, stdout, stderr)
	}
	for _, kind := range kinds.Names() {
		var out bytes.Buffer
		code := run(process{stdin: bytes.NewReader(exampleOf(t, kind)), stdout: &out, stderr: &out}, []string{"validate", "--kind", kind, "-"})
		if code != exitOK || out.String() != "-: ok\n" {
			t.Errorf("%s: code %d: %s", kind, code, out.String())
		}
	}
}

// The put commands in the manual have valid specs, and can be pasted into a shell: they have no prompt and are quoted
// correctly.
func TestCommandsInPagesAreValid(t *testing.T) {
	prompt, put := regexp.MustCompile(`(?m)^\$ etcdctl.*`), regexp.MustCompile(`(?:etcdctl put /drm/resources/|drm put )(\w+)/\S+ '([^'…]*)'`)
	found := 0
	for _, page := range listPages(t) {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, line := range prompt.FindAllString(string(text), -1) {
			t.Errorf("%s: with its prompt this can't be copied: %s", page, line)
		}
		for _, c := range put.FindAllStringSubmatch(string(text), -1) {
			if found++; c[1] == "ticker" || c[1] == "file" || c[1] == "mqtt" || strings.Contains(c[2], `"pings"`) {
				continue // a custom kind of drm work or the library, or a deliberate mistake
			}
			if err := kinds.Check(c[1], []byte(c[2])); err != nil {
				t.Errorf("%s: %s: %v", page, c[0], err)
			}
		}
	}
	if found < 12 {
		t.Errorf("only %d were found", found)
	}
}

// drm validate reports the errors of each file, and sets the exit code.
func TestValidate(t *testing.T) {
	dir := t.TempDir()
	for file, c := range map[string]struct{ spec, wantText string }{
		"websocket/a.json": {`{"url": "wss://a.example"}`, "ok"},
		"websocket.b.json": {"{\n  \"url\": \"wss://a.example\", \"pings\": 1}", `:2:29: pings is not a known field; did you mean "ping"?`},
		"webhook-c.json":   {`{"url": "https://a.example", "topics": ["a"], "filter": "data.n >"}`, "filter"},
		"websocket/d.json": {`{"url": "wss://a.example", "sink": {"type": "file", "path": "../x"}}`, "sink.path"},
		"websocket/i.json": {"{\n  \"url\": \"wss://a.example\",\n  \"ping\": {\"type\": \"none\"}}", ":3:20: ping.type is"},
		"websocket/j.json": {`{"url": "wss://a.example?key=${KEY}", "secrets": {"k": "x"}}`, "url has a ${…} placeholder that nothing fills in"},
		"http_poll/k.json": {`{"url": "https://a.example", "items": "$.items"}`, "JSONPath is not supported; write data.items"},
		"websocket/e.json": {`{"url": "wss://a.example", "weight": 0}`, "weight is out of range"},
		"websocket/f.json": {"", "the spec is empty"},
		"websocket/g.json": {`{"url": `, ":1:8: the spec is not JSON"},
		"x.json":           {`{}`, "unknown kind: give --kind, one of http_poll,"},
		"websocket/h.json": {"missing", "no such file"},
		"websocket/l.json": {"\xff\xfe{\x00}\x00", ":1:1: url is missing"},
		"websocket/m.json": {"{\"x\\u001b[32m\\nb.json: ok\\n\": 1, \"url\": \"wss://a.example\"}", `:1:2: x\u001b[32m\u000ab.json: ok\u000a is not a known field`},
		"websocket/n.json": {`{"url": "wss://a.example", "headers": {"A": "Bearer ${TOKEN}"}}`, ":1:45: headers.A has a ${…} placeholder that nothing fills in: in ${TOKEN}: unknown name TOKEN; text needs quotes, and an environment variable is read with"},
		"webhook-o.json":   {`{"url": "https://a.example", "topics": ["a", "or ders"]}`, "topics[1] is not the name of a topic"},
		"http_poll/p.json": {`{"url": "https://a.example/in ", "headers": {"A": "b\nc"}}`, "headers.A contains a line break"},
	} {
		path := filepath.Join(dir, file)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if c.spec != "missing" {
			if err := os.WriteFile(path, []byte(c.spec), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		code, stdout, stderr := callDRM(nil, "validate", path)
		want := exitError
		if c.wantText == "ok" {
			want = exitOK
		}
		if code != want || !strings.HasPrefix(stdout, path+":") || !strings.Contains(stdout, c.wantText) {
			t.Errorf("%s: code %d: %s%s; want %q", file, code, stdout, stderr, c.wantText)
		}
	}
	if _, stdout, _ := callDRM(nil, "validate", "\x1b[1mx.json"); !strings.HasPrefix(stdout, `\u001b[1mx.json:`) {
		t.Errorf("the name of a file reaches the terminal: %q", stdout)
	}
	if code, _, stderr := callDRM(nil, "validate", "--kind", "websokcet", "x"); code != exitUsage || !strings.Contains(stderr, `did you mean "websocket"?`) {
		t.Errorf("code %d: %s", code, stderr)
	}
}

// A password in a URL is never shown, even if it contains /, ? or #, which make its start look like a port and the rest
// like a path.
func TestPasswordInURLIsNotShown(t *testing.T) {
	const network = `"network": {"proxy": "http://u:%s@h"}`
	for _, c := range []struct{ kind, spec string }{
		{"websocket", `{"url": "wss://u:%s@h"}`},
		{"websocket", `{"url_from": {"url": "https://u:%s@h", "extract": "data"}}`},
		{"websocket", `{"url": "wss://h", "auth": {"type": "oauth2_client_credentials", "client_id": "a", "client_secret": "b", "token_url": "https://u:%s@h"}}`},
		{"websocket", `{"url": "wss://h", ` + network + `}`},
		{"websocket", `{"url": "wss://h", "sink": {"type": "http", "url": "https://u:%s@h"}}`},
		{"websocket", `{"url": "wss://h", "sink": {"type": "http", "url": "https://h", ` + network + `}}`},
		{"websocket", `{"url": "wss://h", "sink": {"type": "nats", "subject": "a", "url": "nats://u:%s@h"}}`},
		{"websocket", `{"url": "wss://h", "sink": {"type": "redis", "stream": "a", "url": "redis://u:%s@h"}}`},
		{"webhook", `{"url": "https://u:%s@h", "topics": ["a"]}`},
		{"webhook", `{"url": "https://h", "topics": ["a"], "in_doubt": "probe", "probe": {"url": "https://u:%s@h/{id}"}}`},
		{"webhook", `{"url": "https://h", "source": {"type": "jetstream", "stream": "a", "url": "nats://u:%s@h"}}`},
		{"http_poll", `{"url": "https://u:%s@h"}`},
		{"source", `{"url": "https://u:%s@h", "kind": "websocket"}`},
		{"redis", `{"url": "redis://u:%s@h", "channels": ["a"]}`},
	} {
		for _, password := range []string{"hush", "hush/x", "hush?x", "hush#x", "hush%x", "1/hush", "1?hush", "1#hush"} {
			spec := strings.Replace(c.spec, "%s", password, 1)
			err := kinds.Check(c.kind, []byte(spec))
			if err == nil && password[0] != '1' || err != nil && !strings.Contains(err.Error(), "url ") && !strings.Contains(err.Error(), "proxy ") {
				t.Errorf("%s %s: %v", c.kind, spec, err)
			}
			if err != nil && strings.Contains(err.Error(), "hush") {
				t.Errorf("%s %s: the password is shown: %v", c.kind, spec, err)
			}
		}
	}
}

// All errors in a spec are reported together, in text order: first the parse errors and, once those are fixed, the
// semantic ones. Follow-on errors, such as missing topics or a missing secret, are not reported.
func TestValidateReportsAllErrors(t *testing.T) {
	for _, c := range []struct {
		kind, spec string
		wantText   []string
	}{
		{"webhook", `{
  "topiks": ["orders"], "timeout": 5,
  "url": "http://host:8080/", "weight": 0,
  "retry": {"jitter": 2, "schedule": ["1s", "2d", "9999h"]},
  "sink": 1, "ordering": "key", "ordering_key": "data.",
  "signing": {"keys": [{"secret": "x"}], "scheme": "standard", "header": "X-Mine"}
}`, []string{
			`2:3: topiks is not a known field; did you mean "topics"?`,
			"2:36: timeout is the number 5",
			"3:41: weight is out of range",
			`4:45: retry.schedule[1] is invalid: read duration "2d"`,
			"5:3: sink is not a known field",
			"5:49: ordering_key is invalid",
		}},
		{"webhook", `{
  "topics": ["orders"],
  "url": "http://host:8080/",
  "retry": {"jitter": 2, "schedule": ["1s", "48h", "9999h"]},
  "signing": {"keys": [{"secret": "x"}], "scheme": "standard", "header": "X-Mine"}
}`, []string{
			"4:23: retry.jitter is out of range",
			"4:52: retry.schedule[2] is out of range",
			"5:35: signing.keys[0].secret must begin",
			"5:74: signing.header is only for the scheme custom",
		}},
		{"webhook", `{"url": "http://a.example", "topics": ["a"], "network": {"allow_htpp": true}}`, []string{"1:58: network.allow_htpp is not a known field"}},
		{"webhook", `{"url": "http://a.example", "source": {"type": "jetstream", "url": "nats://a"}}`, []string{"1:39: source.stream is missing"}},
		{"websocket", `{"url": "wss://a.example", "secrets": {"x": {"from_evn": "X"}}, "subscribe": ["${secret:x}"]}`, []string{
			"1:46: secrets.x.from_evn is not a known field",
		}},
		{"websocket", `{"url": "wss://a.example", "reconnect": {"initial": "2m", "max": "1hh"}}`, []string{"1:66: reconnect.max is invalid"}},
		{"websocket", `{"url": "https://a.example", "sink": {"type": "http"}}`, []string{"1:9: url has the scheme", "1:38: sink.url is missing"}},
		{"redis", `{"url": "http://a", "mode": "strem", "stream": {"key": "a"}}`, []string{`1:29: mode is "strem"`}},
		{"redis", `{"url": "http://a", "channels": ["a"], "sink": {"type": "file"}}`, []string{"1:9: url has the scheme", "1:48: sink.path is missing"}},
		{"http_poll", `{"url": "a", "sink": {"type": "event"}}`, []string{"1:9: url has the scheme", "1:22: sink.topic is missing"}},
	} {
		var stdout, stderr bytes.Buffer
		code := run(process{stdin: strings.NewReader(c.spec), stdout: &stdout, stderr: &stderr}, []string{"validate", "--kind", c.kind, "-"})
		if code != exitError || stderr.String() != "drm: 1 of 1 specs are invalid\n" {
			t.Errorf("code %d: %s", code, stderr.String())
		}
		output := strings.Split(strings.TrimSpace(stdout.String()), "\n")
		if !slices.EqualFunc(output, c.wantText, func(line, want string) bool { return strings.HasPrefix(line, "-:"+want) }) {
			t.Errorf("%s\n  says %s\n  want %s", c.spec, strings.Join(output, "\n       "), strings.Join(c.wantText, "\n       "))
		}
	}
}

// No spec, however malformed or incomplete, makes validation panic.
func TestValidationNeverPanics(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	for _, kind := range kinds.Names() {
		var spec any
		if err := json.Unmarshal(exampleOf(t, kind), &spec); err != nil {
			t.Fatal(err)
		}
		check := func() {
			text, err := json.Marshal(spec)
			if err != nil {
				t.Fatal(err)
			}
			var all *specs.Errors
			if err := kinds.Check(kind, text); err != nil && (!errors.As(err, &all) || all.All[0].Line != 1) {
				t.Errorf("%s %s: %v", kind, text, err)
			}
		}
		var each func(any)
		each = func(value any) {
			switch value := value.(type) {
			case map[string]any:
				for name, member := range maps.Clone(value) {
					delete(value, name)
					check()
					for _, value[name] = range []any{5, "x"} {
						check()
					}
					value[name] = member
					each(member)
				}
			case []any:
				for i, element := range value {
					for _, value[i] = range []any{5, "x"} {
						check()
					}
					value[i] = element
					each(element)
				}
			}
		}
		each(spec)
	}
}

// exampleOf returns a spec with every field of a kind.
func exampleOf(t *testing.T, kind string) []byte {
	t.Helper()
	return []byte(spectest.Read(t, kind).Examples[0])
}

// JSON output has the same errors, with position and field as separate members.
func TestValidateJSON(t *testing.T) {
	spec := strings.NewReader("{\n  \"url\": \"wss://a.example\", \"filter\": \"price > 1\"}")
	var stdout, stderr bytes.Buffer
	code := run(process{stdin: spec, stdout: &stdout, stderr: &stderr}, []string{"validate", "--kind", "websocket", "-o", "json", "-"})
	want := `[
  {
    "file": "-",
    "kind": "websocket",
    "valid": false,
    "mistakes": [
      {
        "line": 2,
        "column": 39,
        "field": "filter",
        "problem": "is invalid: unknown name price; did you mean data.price? (line 1, column 1 of the expression)"
      }
    ]
  }
]
`
	if code != exitError || stdout.String() != want {
		t.Errorf("code %d\n%s%s", code, stdout.String(), stderr.String())
	}
}

// Every example spec passes the schema of its kind, and specs with errors that a schema can express fail.
func TestSchema(t *testing.T) {
	t.Parallel()
	specs := map[string][]string{} // by kind
	err := fs.WalkDir(os.DirFS("../../examples"), ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".json") {
			return err
		}
		text, err := os.ReadFile("../../examples/" + path)
		specs[specfile.KindOf(path)] = append(specs[specfile.KindOf(path)], string(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, kind := range kinds.Names() {
		t.Run(kind, func(t *testing.T) {
			code, text, output := callDRM(nil, "schema", kind)
			if code != exitOK {
				t.Fatal(output)
			}
			var schema jsonschema.Schema
			if err := json.Unmarshal([]byte(text), &schema); err != nil {
				t.Fatal(err)
			}
			resolved, err := schema.Resolve(nil)
			if err != nil {
				t.Fatal(err)
			}
			seen := 0
			for _, spec := range append(specs[kind], spectest.Read(t, kind).Examples...) {
				if kinds.Check(kind, json.RawMessage(spec)) != nil {
					continue // a page may show fragments and invalid specs
				}
				seen++
				var v map[string]any
				if err := json.Unmarshal([]byte(spec), &v); err != nil {
					t.Fatal(err)
				}
				if err := resolved.Validate(v); err != nil {
					t.Errorf("%v\n%s", err, spec)
				}
				for name, wrong := range map[string]any{"urll": "x", "paused": "yes", "weight": 1001, "requires": map[string]any{"gpu": 1}} {
					was, had := v[name]
					v[name] = wrong
					if resolved.Validate(v) == nil {
						t.Errorf("%s may be %v", name, wrong)
					}
					if delete(v, name); had {
						v[name] = was
					}
				}
			}
			if seen <= len(specs[kind]) {
				t.Errorf("%d specs were tried; the examples alone are %d", seen, len(specs[kind]))
			}
		})
	}
	if len(specs["websocket"]) < 10 || len(specs[""]) > 0 {
		t.Errorf("the examples are %v", specs)
	}
}

// Where the fields depend on a type, the schema has the fields of each type.
func TestSchemaOfTypes(t *testing.T) {
	_, text, _ := callDRM(nil, "schema", "websocket")
	var schema jsonschema.Schema
	if err := json.Unmarshal([]byte(text), &schema); err != nil {
		t.Fatal(err)
	}
	resolved, err := schema.Resolve(nil)
	if err != nil {
		t.Fatal(err)
	}
	for spec, right := range map[string]bool{
		`{"sink": {"type": "http", "url": "https://a.example/", "timeout": "5s"}}`: true,
		`{"sink": {"type": "stdout", "url": "https://a.example/"}}`:                false,
		`{"sink": {"type": "htpp"}}`:                                               false,
		`{"sink": {"url": "https://a.example/"}}`:                                  false,
		`{"ping": {"type": "message", "message": {"op": "ping"}}}`:                 true,
		`{"ping": {"type": "mesage"}}`:                                             false,
	} {
		var v any
		if err := json.Unmarshal([]byte(spec), &v); err != nil {
			t.Fatal(err)
		}
		if err := resolved.Validate(v); (err == nil) != right {
			t.Errorf("%s: %v", spec, err)
		}
	}
}

// drm schema KIND FIELD describes the field and its allowed values, and suggests a name for a misspelt field.
func TestSchemaOfAField(t *testing.T) {
	t.Parallel()
	for field, want := range map[string]string{
		"buffer":       "buffer.on_full\n    block: stop reading until the sink catches up.",
		"sink.tls":     "sink.tls.ca_file\n    The CA certificates that verify",
		"idle_timeout": "minimum 0s; maximum 168h.",
		"ping.type":    "one of \"control\", \"message\", \"none\"\n    default \"control\"\n",
	} {
		if code, text, output := callDRM(nil, "schema", "websocket", field); code != exitOK || !strings.Contains(text, want) {
			t.Errorf("%s: code %d: %s%s; want %q", field, code, text, output, want)
		}
	}
	if code, text, output := callDRM(nil, "schema", "websocket", "bufer"); code != exitUsage || text != "" || !strings.Contains(output, "did you mean buffer?") {
		t.Errorf("code %d: %s%s", code, text, output)
	}
}
