// Package spectest gives tests specs that have every field, and checks them and the manual against the types that parse
// them.
package spectest

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

// Page is a documentation page, and specs that together have every field of its subject.
type Page struct {
	Text     string
	Examples []string
}

var (
	example = regexp.MustCompile("(?s)```json\n(.*?)```")
	// seeAlsoRow matches a row such as "| `auth`, `tls` | see [common fields](README.md#common-fields) |".
	seeAlsoRow = regexp.MustCompile("(?m)^\\| (`[^|]*`) \\| see \\[[^]]*\\]\\([^)]*\\) \\|$")
	quoted     = regexp.MustCompile("`(\\w+)`")
)

// Read returns the page of a kind, with the specs in testdata/KIND.json as its examples. The first spells out the
// defaults.
func Read(t *testing.T, kind string) Page {
	t.Helper()
	var specs []json.RawMessage
	if err := json.Unmarshal([]byte(readFile(t, "internal/testing/spectest/testdata/"+kind+".json")), &specs); err != nil {
		t.Fatal(err)
	}
	p := Page{Text: readFile(t, "docs/kinds/"+kind+".md")}
	for _, spec := range specs {
		p.Examples = append(p.Examples, string(spec))
	}
	return p
}

// ReadSinks reads the page on the types of sinks. Its first example holds the common fields, and is merged into
// the others.
func ReadSinks(t *testing.T) Page {
	t.Helper()
	p := readPage(t, "docs/reference/sink-types.md")
	shared := parseObject(t, p.Examples[0])
	p.Examples = p.Examples[1:]
	for i, text := range p.Examples {
		p.Examples[i] = addMissingFields(t, text, shared)
	}
	return p
}

// readPage returns a page and its JSON examples. If a table refers to another page for common fields, their defaults
// are merged into the example before the table.
func readPage(t *testing.T, path string) Page {
	t.Helper()
	p, common := Page{Text: readFile(t, path)}, parseObject(t, Read(t, "http_poll").Examples[0])
	found := example.FindAllStringSubmatchIndex(p.Text, -1)
	for i, at := range found {
		end := len(p.Text)
		if i+1 < len(found) {
			end = found[i+1][0]
		}
		shown := p.Text[at[2]:at[3]]
		for _, row := range seeAlsoRow.FindAllStringSubmatch(p.Text[at[1]:end], -1) {
			more := map[string]any{}
			for _, name := range quoted.FindAllStringSubmatch(row[1], -1) {
				value, ok := common[name[1]]
				if !ok {
					t.Errorf("%s calls %s a common field, which it isn't", path, name[1])
				}
				more[name[1]] = value
			}
			shown = addMissingFields(t, shown, more)
		}
		p.Examples = append(p.Examples, shown)
	}
	return p
}

// readFile returns the text of a file. path is relative to the module's root.
func readFile(t *testing.T, path string) string {
	t.Helper()
	for dir := ".."; len(dir) < 20; dir += "/.." {
		if _, err := os.Stat(dir + "/go.mod"); err != nil {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, path))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	t.Fatal("there is no go.mod above")
	return ""
}

func parseObject(t *testing.T, text string) (o map[string]any) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &o); err != nil {
		t.Fatalf("%v in %s", err, text)
	}
	return o
}

// addMissingFields returns the JSON object text, extended by the fields of more that it lacks.
func addMissingFields(t *testing.T, text string, more map[string]any) string {
	t.Helper()
	o := parseObject(t, text)
	for name, value := range more {
		if _, ok := o[name]; !ok {
			o[name] = value
		}
	}
	all, err := json.MarshalIndent(o, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	return string(all)
}

// CheckDefaults checks that the page's first example parses to the same value as minimal, a spec with only the required
// fields, and that the examples cover every field of S.
func CheckDefaults[S any](t *testing.T, p Page, read func([]byte) (*S, error), minimal string) {
	t.Helper()
	shown, err := read([]byte(p.Examples[0]))
	if err != nil {
		t.Fatal(err)
	}
	want, err := read([]byte(minimal))
	if err != nil {
		t.Fatal(err)
	}
	all := cmp.Exporter(func(reflect.Type) bool { return true })
	if diff := cmp.Diff(want, shown, all, cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("internal/testing/spectest/testdata (+) has other defaults than there are (-):\n%s", diff)
	}
	p.CheckFields(t, reflect.TypeFor[S]())
}

// CheckFields checks that the page's examples cover every JSON field of a type.
func (p Page) CheckFields(t *testing.T, of reflect.Type) {
	t.Helper()
	for _, name := range jsonFieldNames(of) {
		if !strings.Contains(strings.Join(p.Examples, "\n"), `"`+name+`":`) {
			t.Errorf("no spec in internal/testing/spectest/testdata has %s", name)
		}
	}
}

// CheckStates checks that the reference's table of the states of feeds has a row for each state.
func CheckStates(t *testing.T, states ...string) {
	t.Helper()
	const page = "docs/reference/states.md"
	_, section, _ := strings.Cut(readFile(t, page), "\n## States of feeds\n")
	section, _, _ = strings.Cut(section, "\n#")
	for _, state := range states {
		if !strings.Contains(section, "| `"+state+"` |") {
			t.Errorf("%s has no state %s of feeds", page, state)
		}
	}
}

// jsonFieldNames returns the JSON names of a struct's fields, including those of nested structs.
func jsonFieldNames(of reflect.Type) (all []string) {
	for of.Kind() == reflect.Slice || of.Kind() == reflect.Pointer {
		of = of.Elem()
	}
	if of.Kind() != reflect.Struct {
		return nil
	}
	for _, f := range reflect.VisibleFields(of) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
			all = append(append(all, name), jsonFieldNames(f.Type)...)
		}
	}
	return all
}
