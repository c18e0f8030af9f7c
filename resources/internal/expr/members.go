package expr

import (
	"slices"

	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/parser"

	"github.com/drm-cluster/drm/internal/base/scan"
)

// Members returns the members of the given field of the environment that the program refers to.
func (p *Program) Members(field string) []string { return findUses(p.code.Node(), field).members }

// Uses reports whether the program refers to the given field of the environment.
func (p *Program) Uses(field string) bool { return findUses(p.code.Node(), field).count > 0 }

// ListNeededMembers returns the only members of a field on which the results of some expressions can depend: side and
// p for data.side == "buy" and data?.p.amount. It returns nil if all are needed, as for len(data) or data[key]. Empty
// sources are ignored.
func ListNeededMembers(field string, sources ...string) []string {
	needed := []string{}
	for _, source := range sources {
		if source == "" {
			continue
		}
		tree, err := parser.Parse(source)
		if err != nil {
			return nil
		}
		uses := findUses(tree.Node, field)
		if uses.count > len(uses.members) {
			return nil
		}
		needed = append(needed, uses.members...)
	}
	slices.Sort(needed)
	return slices.Compact(needed)
}

// ParseData returns the value that expressions see as data: the result of scan.ParseExact, or a string if data is not
// JSON. members is a result of ListNeededMembers, or nil for all.
func ParseData(data []byte, members ...string) any {
	v, err := scan.ParseMembers(data, members)
	if err != nil {
		return string(data)
	}
	return v
}

// fieldUses describes how an expression refers to one field of its environment.
type fieldUses struct {
	field   string
	count   int      // all references
	members []string // one for each reference that selects a member by a constant name
}

func findUses(root ast.Node, field string) fieldUses {
	uses := fieldUses{field: field}
	ast.Walk(&root, &uses)
	return uses
}

// Visit implements ast.Visitor.
func (u *fieldUses) Visit(node *ast.Node) {
	switch n := (*node).(type) {
	case *ast.IdentifierNode:
		if n.Value == u.field {
			u.count++
		}
	case *ast.MemberNode:
		of, isField := n.Node.(*ast.IdentifierNode)
		name, isName := n.Property.(*ast.StringNode)
		if isField && isName && of.Value == u.field {
			u.members = append(u.members, name.Value)
		}
	}
}
