// Package spectest compares what the docs say of a kind's spec with the type that reads it.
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

// Page is a page of the docs, with its examples in JSON. Fields that a table leaves to another page are in the example
// before that table, as the other page has them.
type Page struct {
	Text     string
	Examples []string
}

var (
	example = regexp.MustCompile("(?s)```json\n(.*?)```")
	// seeAlsoRow is a row such as "| `auth`, `tls` | see [common fields](README.md#common-fields) |".
	seeAlsoRow = regexp.MustCompile("(?m)^\\| (`[^|]*`) \\| see \\[[^]]*\\]\\(([^)#]+)[^)]*\\) \\|$")
	quoted     = regexp.MustCompile("`(\\w+)`")
)

// Read reads the page of a kind.
func Read(t *testing.T, kind string) Page {
	t.Helper()
	return ReadPage(t, filepath.Join(docsDir(t), "kinds", kind+".md"))
}

// ReadSinks reads the page on sinks. Its first example has what all sinks share, and the others have it too.
func ReadSinks(t *testing.T) Page {
	t.Helper()
	p := ReadPage(t, filepath.Join(docsDir(t), "sinks.md"))
	shared := parseObject(t, p.Examples[0])
	p.Examples = p.Examples[1:]
	for i, text := range p.Examples {
		p.Examples[i] = addMissingFields(t, text, shared)
	}
	return p
}

// ReadPage reads any page.
func ReadPage(t *testing.T, path string) Page {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	p := Page{Text: string(text)}
	found := example.FindAllStringSubmatchIndex(p.Text, -1)
	for i, at := range found {
		end := len(p.Text)
		if i+1 < len(found) {
			end = found[i+1][0]
		}
		shown := p.Text[at[2]:at[3]]
		for _, row := range seeAlsoRow.FindAllStringSubmatch(p.Text[at[1]:end], -1) {
			there, more := parseObject(t, ReadPage(t, filepath.Join(filepath.Dir(path), row[2])).Examples[0]), map[string]any{}
			for _, name := range quoted.FindAllStringSubmatch(row[1], -1) {
				value, ok := there[name[1]]
				if !ok {
					t.Errorf("%s leaves %s to %s, which doesn't have it", path, name[1], row[2])
				}
				more[name[1]] = value
			}
			shown = addMissingFields(t, shown, more)
		}
		p.Examples = append(p.Examples, shown)
	}
	return p
}

// docsDir finds the directory from whichever package is tested.
func docsDir(t *testing.T) string {
	t.Helper()
	for dir := ".."; len(dir) < 20; dir += "/.." {
		if _, err := os.Stat(dir + "/go.mod"); err == nil {
			return dir + "/docs"
		}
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

// addMissingFields returns an object with further members. Those that it has stay as they are.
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

// ShowsDefaults expects the first example of a page to say the same as a spec with nothing but what has no default, and
// the examples together to have every field of S.
func ShowsDefaults[S any](t *testing.T, p Page, read func([]byte) (*S, error), minimal string) {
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
		t.Errorf("the page (+) has other defaults than there are (-):\n%s", diff)
	}
	p.Names(t, reflect.TypeFor[S]())
}

// Names expects the examples of a page to have every field of a type.
func (p Page) Names(t *testing.T, of reflect.Type) {
	t.Helper()
	for _, name := range jsonFieldNames(of) {
		if !strings.Contains(strings.Join(p.Examples, "\n"), `"`+name+`":`) {
			t.Errorf("no example has %s", name)
		}
	}
}

// States expects the page to have a row for each state.
func (p Page) States(t *testing.T, states ...string) {
	t.Helper()
	for _, state := range states {
		if !strings.Contains(p.Text, "| `"+state+"` |") {
			t.Errorf("the page has no state %s", state)
		}
	}
}

// jsonFieldNames lists the names of a struct's fields in JSON, and those of the structs in it.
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
