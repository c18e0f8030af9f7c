package httppoll

import (
	"maps"
	"regexp"
	"strings"

	"github.com/drm-cluster/drm/resources"
)

// dataPath matches a chain of members in an expression, such as data.feed?.entry or data.list['a:item'].
var dataPath = regexp.MustCompile(`\bdata(\??\.[\pL\w]+|(\?\.)?\[['"][^'".]+['"]\])+`)

// listXML returns the items of an XML page. A document doesn't show that no element, or a single one, is a list, but the
// path in the expression "items" does. Expressions that fail on one reading of the document get the other.
func (s *spec) listXML(p *page) ([]any, error) {
	if s.Items.Empty() {
		return toList(p.Data), nil
	}
	names := strings.FieldsFunc(dataPath.FindString(s.Items.String()), func(r rune) bool { return strings.ContainsRune(`?.[]'"`, r) })
	if len(names) > 1 {
		p.fallback = withListAt(p.Data, names[1:])
	}
	found, err := p.evaluate(s.Items)
	items := toList(found)
	if len(items) == 1 && p.fallback != nil && s.Emit == emitItems {
		p.Data, p.fallback = p.fallback, p.Data // first, last and len don't fail on an object, but give wrong results
	}
	return items, err
}

// toList returns the elements that an XML value stands for: none for a missing or empty element.
func toList(v any) []any {
	if list, ok := resources.List(v); ok {
		return list
	}
	if v == nil || v == "" {
		return []any{}
	}
	return []any{v}
}

// withListAt returns a copy of v that has a list at a path, unless a parent of that list is missing.
func withListAt(v any, names []string) any {
	if len(names) == 0 {
		return toList(v)
	}
	if v == "" {
		return map[string]any{names[0]: withListAt("", names[1:])}
	}
	members, ok := v.(map[string]any)
	if !ok {
		return v
	}
	members = maps.Clone(members)
	members[names[0]] = withListAt(members[names[0]], names[1:])
	return members
}
