package resources

import (
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// Schema returns the JSON Schema of the specs that check takes, for editors. It asks the code that reads specs: given a
// question instead of a spec, Decode answers with the struct that it would fill, with tags and defaults. What only
// checks know, such as which fields go together, is missing.
func Schema(check func(json.RawMessage) error) (map[string]any, error) {
	into, err := probeFields(check, "")
	if err != nil {
		return nil, err
	}
	schema := (&schemaBuilder{}).describeStruct(into)
	schema["$schema"] = "https://json-schema.org/draft/2020-12/schema"
	schema["properties"].(map[string]any)["$schema"] = map[string]any{"type": "string"}
	return schema, nil
}

// schemaProbe begins a text that Decode answers with an *answer.
const schemaProbe = `{"$schema":"drm:which-fields"`

type probeResult struct{ into reflect.Value }

func (*probeResult) Error() string { return "asks which fields there are" }

// probeFields asks for the struct that is filled; if that depends on the member "type", for this type.
func probeFields(read func(json.RawMessage) error, typeName string) (reflect.Value, error) {
	text := schemaProbe + "}"
	if typeName != "" {
		text = fmt.Sprintf(`%s,"type":%q}`, schemaProbe, typeName)
	}
	var found *probeResult
	if err := read(json.RawMessage(text)); !errors.As(err, &found) {
		return reflect.Value{}, fmt.Errorf("it doesn't say which fields there are: %w", err)
	}
	return found.into, nil
}

// typedSpec is a part of a spec whose fields depend on its member "type".
type typedSpec interface{ SpecTypes() []string }

// schemaBuilder describes values as Decode reads them.
type schemaBuilder struct{ ancestors []reflect.Type }

func (s *schemaBuilder) describeValue(v reflect.Value) map[string]any {
	t := v.Type()
	if slices.Contains(s.ancestors, t) {
		return map[string]any{} // anything: it holds its like
	}
	s.ancestors = append(s.ancestors, t)
	defer func() { s.ancestors = s.ancestors[:len(s.ancestors)-1] }()
	if reader, ok := reflect.New(t).Interface().(json.Unmarshaler); ok {
		return s.describeUnmarshaler(reader)
	}
	if reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()) {
		return map[string]any{"type": "string", "description": describeType(t)}
	}
	switch t.Kind() {
	case reflect.Pointer:
		return s.describeValue(reflect.New(t.Elem()).Elem())
	case reflect.Struct:
		return s.describeStruct(v)
	case reflect.Map:
		return map[string]any{"type": "object", "additionalProperties": s.describeValue(reflect.New(t.Elem()).Elem())}
	case reflect.Slice:
		return map[string]any{"type": "array", "items": s.describeValue(reflect.New(t.Elem()).Elem())}
	case reflect.Bool:
		return map[string]any{"type": "boolean"}
	case reflect.String:
		return map[string]any{"type": "string"}
	case reflect.Float32, reflect.Float64:
		return map[string]any{"type": "number"}
	case reflect.Interface:
		return map[string]any{}
	}
	return map[string]any{"type": "integer"}
}

// describeUnmarshaler describes what a type reads itself: whatever it takes of each kind of JSON.
func (s *schemaBuilder) describeUnmarshaler(reader json.Unmarshaler) map[string]any {
	var alternatives []any
	for _, sample := range []struct{ kind, text string }{{"string", `"x"`}, {"number", "1"}, {"boolean", "true"}, {"array", "[]"}} {
		if reader.UnmarshalJSON([]byte(sample.text)) == nil {
			alternatives = append(alternatives, map[string]any{"type": sample.kind})
		}
	}
	read := func(text json.RawMessage) error { return reader.UnmarshalJSON(text) }
	if multi, ok := reader.(typedSpec); ok {
		for _, name := range multi.SpecTypes() {
			if into, err := probeFields(read, name); err == nil {
				one := s.describeStruct(into)
				one["properties"].(map[string]any)["type"] = map[string]any{"const": name}
				one["required"] = []string{"type"}
				alternatives = append(alternatives, one)
			}
		}
	} else if into, err := probeFields(read, ""); err == nil {
		alternatives = append(alternatives, s.describeStruct(into))
	} else if read([]byte("{}")) == nil {
		alternatives = append(alternatives, map[string]any{"type": "object"})
	}
	if len(alternatives) == 1 {
		return alternatives[0].(map[string]any)
	}
	return map[string]any{"anyOf": alternatives}
}

func (s *schemaBuilder) describeStruct(v reflect.Value) map[string]any {
	members := map[string]any{}
	for _, f := range specFields(v.Type()) {
		value := v.FieldByIndex(f.index)
		member := s.describeValue(value)
		bound := func(tag, keyword string) {
			limit := f.tag.Get(tag)
			switch {
			case limit == "":
			case member["type"] == "integer":
				member[keyword] = json.Number(limit)
			default:
				member["description"] = strings.TrimSpace(fmt.Sprintf("%v; %s %s", member["description"], keyword, limit))
			}
		}
		bound("min", "minimum")
		bound("max", "maximum")
		if allowed := strings.Fields(f.tag.Get("oneof")); len(allowed) > 0 {
			member["enum"] = allowed
		}
		if kind := member["type"]; kind != nil && kind != "object" && kind != "array" && !value.IsZero() {
			member["default"] = value.Interface()
		}
		members[f.name] = member
	}
	return map[string]any{"type": "object", "properties": members, "additionalProperties": false}
}

// EachField calls visit for every field in a schema of Schema, by its path such as sink.tls.ca_file. Where fields
// depend on a type, one may come several times.
func EachField(schema map[string]any, visit func(path string, field map[string]any)) {
	eachField(schema, "", visit)
}

func eachField(schema map[string]any, prefix string, visit func(string, map[string]any)) {
	members, _ := schema["properties"].(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if member := members[name].(map[string]any); name != "$schema" {
			visit(prefix+name, member)
			eachField(member, prefix+name+".", visit)
		}
	}
	several, _ := schema["anyOf"].([]any)
	for _, of := range append(slices.Clone(several), schema["items"], schema["additionalProperties"]) {
		if one, ok := of.(map[string]any); ok {
			eachField(one, prefix, visit)
		}
	}
}
