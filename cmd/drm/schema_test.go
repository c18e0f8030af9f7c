package main

import (
	"encoding/json"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/google/jsonschema-go/jsonschema"

	"github.com/drm-cluster/drm/internal/specfile"
	"github.com/drm-cluster/drm/kinds"
	"github.com/drm-cluster/drm/test/spectest"
)

// Every spec that the project shows passes the schema of its kind, and what is wrong in a way that a schema can tell
// does not.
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
			code, text, said := call(nil, "schema", kind)
			if code != exitOK {
				t.Fatal(said)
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
					continue // a page may show parts, and what is an error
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
					if v[name] = wrong; resolved.Validate(v) == nil {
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

// Where the fields depend on a type, the schema knows those of each.
func TestSchemaOfTypes(t *testing.T) {
	_, text, _ := call(nil, "schema", "websocket")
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

// Who asks for a field is told what it means, with what may be in it; and who mistypes it, which is meant.
func TestSchemaOfAField(t *testing.T) {
	t.Parallel()
	for field, want := range map[string]string{
		"buffer":       "buffer.on_full\n    block: read no more until the sink goes on.",
		"sink.tls":     "sink.tls.ca_file\n    The authorities that may have signed",
		"idle_timeout": "minimum 0s; maximum 168h.",
		"ping.type":    "one of \"control\", \"message\", \"none\"\n    default \"control\"\n",
	} {
		if code, text, said := call(nil, "schema", "websocket", field); code != exitOK || !strings.Contains(text, want) {
			t.Errorf("%s: code %d: %s%s; want %q", field, code, text, said, want)
		}
	}
	if code, text, said := call(nil, "schema", "websocket", "bufer"); code != exitUsage || text != "" || !strings.Contains(said, "did you mean buffer?") {
		t.Errorf("code %d: %s%s", code, text, said)
	}
}
