package resources

import (
	"encoding/json"
	"flag"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "update the files that are generated from the schemas")

const updateCommand = "go test -tags e2e ./resources -run TestDocs -update"

// checkGenerated fails the test unless the file at path contains want. With -update, it writes the file instead.
func checkGenerated(t *testing.T, path, want string) {
	t.Helper()
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if text, err := os.ReadFile(path); err != nil || string(text) != want {
		t.Errorf("%s is out of date; run: %s", path, updateCommand)
	}
}

// schemaNode is a JSON Schema with the keywords that Schema uses.
type schemaNode struct {
	Ref         string                 `json:"$ref,omitempty"`
	Type        string                 `json:"type,omitempty"`
	Const       string                 `json:"const,omitempty"`
	Enum        []string               `json:"enum,omitempty"`
	Default     any                    `json:"default,omitempty"`
	Minimum     json.Number            `json:"minimum,omitempty"`
	Maximum     json.Number            `json:"maximum,omitempty"`
	Description string                 `json:"description,omitempty"`
	Required    []string               `json:"required,omitempty"`
	Values      mapValues              `json:"additionalProperties,omitzero"`
	Items       *schemaNode            `json:"items,omitempty"`
	AnyOf       []*schemaNode          `json:"anyOf,omitempty"`
	Properties  map[string]*schemaNode `json:"properties,omitempty"`
}

// mapValues is the keyword additionalProperties: the schema of a map's values, or false for a struct.
type mapValues struct {
	schema    *schemaNode
	forbidden bool
}

func (v *mapValues) UnmarshalJSON(text []byte) error {
	v.forbidden = string(text) == "false"
	if v.forbidden {
		return nil
	}
	return json.Unmarshal(text, &v.schema)
}

func (v *mapValues) MarshalJSON() ([]byte, error) {
	if v.forbidden {
		return []byte("false"), nil
	}
	return []byte(encodeJSON(v.schema)), nil
}

// loadSchema returns the schema of a kind, without the members for editors. It fails on an unknown keyword.
func loadSchema(t *testing.T, kind string) (root *schemaNode) {
	t.Helper()
	schema, err := Schema(kind)
	if err != nil {
		t.Fatal(err)
	}
	delete(schema, "$schema")
	delete(schema, "title")
	decoder := json.NewDecoder(strings.NewReader(encodeJSON(schema)))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&root); err != nil {
		t.Fatal(err)
	}
	delete(root.Properties, "$schema")
	return root
}

// loadSharedObjects returns the schemas of the objects that occur in several kinds or sinks, by field name.
func loadSharedObjects(t *testing.T) map[string]*schemaNode {
	t.Helper()
	feed, hook := loadSchema(t, "redis").Properties, loadSchema(t, "webhook").Properties
	return map[string]*schemaNode{
		"auth": hook["auth"], "signing": hook["signing"], "tls": feed["tls"], "network": feed["network"], "sink": feed["sink"],
		"connect_limit": feed["connect_limit"], "notify": feed["notify"], "sentinel": feed["sentinel"],
	}
}

// hasShapeOf reports whether n equals other, apart from their own descriptions.
func (n *schemaNode) hasShapeOf(other *schemaNode) bool {
	if other == nil {
		return false
	}
	described := *n
	described.Description = other.Description
	return encodeJSON(&described) == encodeJSON(other)
}

// listNames returns the names of n's fields, sorted.
func (n *schemaNode) listNames() []string { return slices.Sorted(maps.Keys(n.Properties)) }

// findTypeName returns the value of the member "type" that selects the alternative n, or "".
func (n *schemaNode) findTypeName() string {
	if member := n.Properties["type"]; member != nil {
		return member.Const
	}
	return ""
}

// encodeJSON returns value as one line of JSON, without escapes for HTML.
func encodeJSON(value any) string {
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		panic(err)
	}
	return strings.TrimSpace(text.String())
}
