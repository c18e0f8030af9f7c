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

// offlineRunners are runners without a node. They can say what is wrong with a spec, for which they need neither etcd nor
// network.
var offlineRunners = newRunners(dependencies{sinks: sink.NewSet(sink.Options{Stdout: io.Discard})})

// Names returns the built-in kinds, in order.
func Names() []string { return slices.Sorted(maps.Keys(offlineRunners)) }

// Check says what is wrong with a spec of a built-in kind. It needs neither etcd nor network.
func Check(kind string, spec json.RawMessage) error {
	runner := offlineRunners[kind]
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
	addDescriptions(schema, loadDescriptions(kind))
	return schema, nil
}

// fieldFiles say what each field of a spec means, for editors and for "drm schema": a file for each kind, and one for
// what several have. A line "name, name: text" begins an entry, indented ones continue it.
//
//go:embed fields/*.txt
var fieldFiles embed.FS

// loadDescriptions returns what the fields of a kind mean, by their paths: first what the kind itself says, then what is
// common.
func loadDescriptions(kind string) (all []map[string]string) {
	for _, name := range []string{kind, "common"} {
		text, err := fieldFiles.ReadFile("fields/" + name + ".txt")
		if err != nil {
			panic(err) // a mistake in our own source
		}
		all = append(all, parseDescriptions(string(text)))
	}
	return all
}

// parseDescriptions reads a file of meanings.
func parseDescriptions(text string) map[string]string {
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

// addDescriptions puts into a schema what its fields mean. A path that nothing is said of means what its end does:
// sink.tls.ca_file is tls.ca_file.
func addDescriptions(schema map[string]any, descriptions []map[string]string) {
	resources.EachField(schema, func(path string, field map[string]any) {
		text := findDescription(path, descriptions)
		if form, ok := field["description"].(string); ok && text != "" && form != "a string" {
			text += " It is " + form + "."
		}
		if text != "" {
			field["description"] = text
		}
	})
}

// findDescription finds the entry for a path, or for the longest end of it that has one.
func findDescription(path string, descriptions []map[string]string) string {
	for _, suffix := range pathSuffixes(path) {
		for _, byPath := range descriptions {
			if text := byPath[suffix]; text != "" {
				return text
			}
		}
	}
	return ""
}

// pathSuffixes are a path, and what is left of it without its first names: a.b.c, b.c, c.
func pathSuffixes(path string) []string {
	all := []string{path}
	for _, rest, more := strings.Cut(path, "."); more; _, rest, more = strings.Cut(rest, ".") {
		all = append(all, rest)
	}
	return all
}
