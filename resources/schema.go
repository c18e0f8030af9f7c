package resources

import (
	"cmp"
	"embed"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

// offlineRunners are runners without a node. They only validate specs, which needs neither etcd nor a network.
var offlineRunners = newRunners(kindenv.New(kindenv.Offline()))

// Names returns the names of the built-in kinds, sorted.
func Names() []string { return slices.Sorted(maps.Keys(offlineRunners)) }

// Check validates a spec of a built-in kind. It needs neither etcd nor a network.
func Check(kind string, spec json.RawMessage) error {
	runner := offlineRunners[kind]
	if runner == nil {
		return fmt.Errorf("unknown kind %q; the built-in kinds are %s", kind, strings.Join(Names(), ", "))
	}
	return cluster.CheckSpec(runner, spec)
}

// Schema returns the JSON Schema of a built-in kind's specs, with a description of each field.
func Schema(kind string) (map[string]any, error) {
	schema, err := specs.Schema(func(spec json.RawMessage) error { return Check(kind, spec) })
	if err != nil {
		return nil, fmt.Errorf("schema of %s: %w", kind, err)
	}
	schema["title"] = kind
	addDescriptions(schema, loadDescriptions(kind))
	return schema, nil
}

// fieldFiles has the descriptions of spec fields, for editors, "drm schema", docs/reference and the OpenAPI document:
// one file for each kind, and one for the fields that several kinds share. A line "name, name: text" begins an entry,
// and indented lines continue it. After a change, run: go test -tags e2e ./resources -run TestDocs -update
//
//go:embed fields.txt */fields.txt
var fieldFiles embed.FS

// loadDescriptions returns the descriptions of a kind's fields by path: first the kind's own, then the common ones.
func loadDescriptions(kind string) (all []map[string]string) {
	for _, name := range []string{strings.ReplaceAll(kind, "_", "") + "/fields.txt", "fields.txt"} {
		text, err := fieldFiles.ReadFile(name)
		if err != nil {
			panic(err) // the files are embedded, so this is a bug
		}
		all = append(all, parseDescriptions(string(text)))
	}
	return all
}

// parseDescriptions parses a file of fieldFiles into a map from field path to description.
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

// addDescriptions sets the description of each field in a JSON Schema.
func addDescriptions(schema map[string]any, descriptions []map[string]string) {
	specs.EachField(schema, func(path string, field map[string]any) {
		text := findDescription(path, descriptions)
		if form, ok := field["description"].(string); ok && text != "" && form != "a string" {
			text += " It is " + form + "."
		}
		if text != "" {
			field["description"] = text
		}
	})
}

// findDescription returns the kind's entry for a path, or else the common entry for its longest suffix, or "". So
// sink.tls.ca_file falls back to tls.ca_file, but sink.headers never to what a kind says about its own headers.
func findDescription(path string, descriptions []map[string]string) string {
	own, common := descriptions[0], descriptions[1]
	for _, suffix := range pathSuffixes(path) {
		if text := cmp.Or(own[path], common[suffix]); text != "" {
			return text
		}
	}
	return ""
}

// pathSuffixes returns a dotted path and its suffixes, longest first: a.b.c, b.c, c.
func pathSuffixes(path string) []string {
	all := []string{path}
	for _, rest, more := strings.Cut(path, "."); more; _, rest, more = strings.Cut(rest, ".") {
		all = append(all, rest)
	}
	return all
}
