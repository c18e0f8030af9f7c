package resources

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

// The OpenAPI document ends with the schemas of the built-in kinds. They are generated into it, because the server is
// below the kinds and because clients are also generated from the file in the repository.
func TestDocsOpenAPI(t *testing.T) {
	const path, indent = "../internal/node/server/openapi.json", "      "
	text, err := os.ReadFile(path)
	written, _, found := strings.Cut(string(text), indent+`"AnySpec":`)
	if err != nil || !found {
		t.Fatalf("%s has no schema AnySpec: %v", path, err)
	}
	components := listComponents(t)
	anySpec := &schemaNode{Description: "The spec of the kind in the path. Spec is for custom kinds."}
	for _, kind := range Names() {
		anySpec.AnyOf = append(anySpec.AnyOf, referTo(nameComponent(kind)))
	}
	anySpec.AnyOf = append(anySpec.AnyOf, referTo("Spec"))
	members := []string{formatMember(indent, "AnySpec", anySpec)}
	for _, name := range slices.Sorted(maps.Keys(components)) {
		members = append(members, formatMember(indent, name, replaceComponents(components[name], components)))
	}
	checkGenerated(t, path, written+strings.Join(members, ",\n")+"\n    }\n  }\n}\n")
}

// listComponents returns the schemas that get a name, and so a type in generated clients: the kinds, the objects that
// they share, and each type of sink and auth.
func listComponents(t *testing.T) map[string]*schemaNode {
	t.Helper()
	all := map[string]*schemaNode{nameComponent("secret"): loadSchema(t, "webhook").Properties["secrets"].Values.schema}
	for _, kind := range Names() {
		all[nameComponent(kind)] = loadSchema(t, kind)
	}
	for name, object := range loadSharedObjects(t) {
		all[nameComponent(name)] = object
		for _, one := range object.AnyOf {
			all[nameComponent(one.findTypeName()+"_"+name)] = one
		}
	}
	return all
}

// nameComponent turns http_poll into HttpPollSpec.
func nameComponent(name string) string {
	words := strings.Split(name, "_")
	for i, word := range words {
		words[i] = strings.ToUpper(word[:1]) + word[1:]
	}
	return strings.Join(words, "") + "Spec"
}

func referTo(name string) *schemaNode { return &schemaNode{Ref: "#/components/schemas/" + name} }

// replaceComponents returns a copy of n with a reference in place of each component inside it.
func replaceComponents(n *schemaNode, components map[string]*schemaNode) *schemaNode {
	replace := func(part *schemaNode) *schemaNode {
		if part == nil {
			return nil
		}
		for name, component := range components {
			if part.Type == component.Type && len(part.Properties) == len(component.Properties) && part.hasShapeOf(component) {
				reference := referTo(name)
				reference.Description = part.Description
				return reference
			}
		}
		return replaceComponents(part, components)
	}
	result := *n
	result.Items, result.Values.schema = replace(n.Items), replace(n.Values.schema)
	result.AnyOf, result.Properties = nil, map[string]*schemaNode{}
	for _, one := range n.AnyOf {
		result.AnyOf = append(result.AnyOf, replace(one))
	}
	for name, field := range n.Properties {
		result.Properties[name] = replace(field)
	}
	return &result
}

// formatMember returns `"name": schema`, with a line for each field, so that diffs are readable.
func formatMember(indent, name string, n *schemaNode) string {
	head := *n
	head.Properties = nil
	text := fmt.Sprintf("%s%q: %s", indent, name, encodeJSON(&head))
	if len(n.Properties) == 0 {
		return text
	}
	var fields []string
	for _, name := range n.listNames() {
		fields = append(fields, formatMember(indent+"  ", name, n.Properties[name]))
	}
	return strings.TrimSuffix(text, "}") + ",\"properties\":{\n" + strings.Join(fields, ",\n") + "\n" + indent + "}}"
}
