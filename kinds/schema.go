package kinds

import (
	"embed"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/sink"
)

// offline are runners without a node. They can say what is wrong with a spec, for which they need neither etcd nor
// network.
var offline = runners(equipment{sinks: sink.NewSet(sink.Options{Stdout: io.Discard})})

// Names returns the built-in kinds, in order.
func Names() []string { return slices.Sorted(maps.Keys(offline)) }

// Check says what is wrong with a spec of a built-in kind. It needs neither etcd nor network.
func Check(kind string, spec json.RawMessage) error {
	runner := offline[kind]
	if runner == nil {
		return fmt.Errorf("there is no kind %q; there are %s", kind, strings.Join(Names(), ", "))
	}
	return checkSpec(runner, spec)
}

// Schema returns the JSON Schema of the specs of a built-in kind, with what each field means.
func Schema(kind string) (map[string]any, error) {
	schema, err := resources.Schema(func(spec json.RawMessage) error { return Check(kind, spec) })
	if err != nil {
		return nil, fmt.Errorf("schema of %s: %w", kind, err)
	}
	schema["title"] = kind
	describe(schema, meaningsOf(kind))
	return schema, nil
}

// meanings say what each field of a spec means, for editors and for "drm schema": a file for each kind, and one for
// what several have. A line "name, name: text" begins an entry, indented ones continue it.
//
//go:embed fields/*.txt
var meanings embed.FS

// meaningsOf returns what the fields of a kind mean, by their paths: first what the kind itself says, then what is
// common.
func meaningsOf(kind string) (all []map[string]string) {
	for _, name := range []string{kind, "common"} {
		text, err := meanings.ReadFile("fields/" + name + ".txt")
		if err != nil {
			panic(err) // a mistake in our own source
		}
		all = append(all, entries(string(text)))
	}
	return all
}

// entries reads a file of meanings.
func entries(text string) map[string]string {
	all := map[string]string{}
	var names []string
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\n")
		if strings.HasPrefix(line, " ") {
			for _, name := range names {
				all[name] += " " + strings.TrimSpace(line)
			}
		} else if before, meaning, ok := strings.Cut(line, ": "); ok && line[0] != '#' {
			names = strings.Split(before, ", ")
			for _, name := range names {
				all[name] = meaning
			}
		}
	}
	return all
}

// describe puts into a schema what its fields mean. A path that nothing is said of means what its end does:
// sink.tls.ca_file is tls.ca_file.
func describe(schema map[string]any, meanings []map[string]string) {
	resources.EachField(schema, func(path string, field map[string]any) {
		text := meaning(path, meanings)
		if form, ok := field["description"].(string); ok && text != "" && form != "a string" {
			text += " It is " + form + "."
		}
		if text != "" {
			field["description"] = text
		}
	})
}

// meaning finds the entry for a path, or for the longest end of it that has one.
func meaning(path string, meanings []map[string]string) string {
	for _, end := range ends(path) {
		for _, said := range meanings {
			if text := said[end]; text != "" {
				return text
			}
		}
	}
	return ""
}

// ends are a path, and what is left of it without its first names: a.b.c, b.c, c.
func ends(path string) []string {
	all := []string{path}
	for _, rest, more := strings.Cut(path, "."); more; _, rest, more = strings.Cut(rest, ".") {
		all = append(all, rest)
	}
	return all
}
