package specs

import (
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// Schema returns a JSON Schema, for editors, of the specs that check accepts. check must call Decode. Schema passes it
// a probe instead of a spec, and Decode returns the struct that it would have filled, with its tags and defaults. Rules
// that only Decode's checks enforce, such as which fields go together, are not in the schema.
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

// schemaProbe is the prefix of an input for which Decode returns a *probeResult instead of decoding.
const schemaProbe = `{"$schema":"drm:which-fields"`

// probeResult is the error through which Decode returns its target struct to probeFields.
type probeResult struct{ into reflect.Value }

func (*probeResult) Error() string { return "schema probe" }

// probeFields returns the struct into which read decodes. If the struct depends on the member "type", typeName selects
// it.
func probeFields(read func(json.RawMessage) error, typeName string) (reflect.Value, error) {
	text := schemaProbe + "}"
	if typeName != "" {
		text = fmt.Sprintf(`%s,"type":%q}`, schemaProbe, typeName)
	}
	var found *probeResult
	if err := read(json.RawMessage(text)); !errors.As(err, &found) {
		return reflect.Value{}, fmt.Errorf("determine the spec's fields: %w", err)
	}
	return found.into, nil
}

// typedSpec is implemented by a part of a spec whose fields depend on its member "type".
type typedSpec interface{ SpecTypes() []string }

// schemaBuilder builds the JSON Schema of values as Decode reads them. ancestors detects recursive types.
type schemaBuilder struct{ ancestors []reflect.Type }

// describeValue returns the schema of the type of v. Defaults are taken from v.
func (s *schemaBuilder) describeValue(v reflect.Value) map[string]any {
	t := v.Type()
	if slices.Contains(s.ancestors, t) {
		return map[string]any{} // a recursive type: accept anything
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

// describeUnmarshaler returns the schema of a type with an UnmarshalJSON method, by trying a sample of each JSON type.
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

// describeStruct returns the schema of the struct v, with its tags as constraints and its non-zero values as defaults.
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
		if kind := member["type"]; kind != nil && kind != "object" && !value.IsZero() {
			member["default"] = formatDefault(value.Interface())
		}
		members[f.name] = member
	}
	return map[string]any{"type": "object", "properties": members, "additionalProperties": false}
}

// formatDefault returns a value whose JSON encoding is the way that a spec writes value.
func formatDefault(value any) any {
	statuses, ok := value.([]Statuses)
	if !ok {
		return value
	}
	texts := make([]string, len(statuses))
	for i, s := range statuses {
		texts[i] = strconv.Itoa(s.first)
		if s.last > s.first {
			texts[i] = texts[i][:1] + "xx"
		}
	}
	return texts
}

// EachField calls visit for every field in a result of Schema, with a path such as sink.tls.ca_file. A path may be
// visited more than once if the fields depend on a type.
func EachField(schema map[string]any, visit func(path string, field map[string]any)) {
	eachField(schema, "", visit)
}

// eachField implements EachField for a schema whose field paths start with prefix.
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
