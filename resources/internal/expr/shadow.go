package expr

import (
	"slices"

	"github.com/expr-lang/expr/ast"
)

// shadowRenamer holds the variables of an environment, and renames each "let" that declares one of them again. The
// library refuses that, so a variable that a release adds would invalidate the specs that declare its name.
type shadowRenamer []string

// Visit implements ast.Visitor.
func (r shadowRenamer) Visit(node *ast.Node) {
	if let, ok := (*node).(*ast.VariableDeclaratorNode); ok && slices.Contains(r, let.Name) {
		uses := identifierRenamer{from: let.Name, to: "let " + let.Name} // no source can have that name
		ast.Walk(&let.Expr, uses)
		let.Name = uses.to
	}
}

// identifierRenamer renames the uses of one variable.
type identifierRenamer struct{ from, to string }

// Visit implements ast.Visitor.
func (r identifierRenamer) Visit(node *ast.Node) {
	if n, ok := (*node).(*ast.IdentifierNode); ok && n.Value == r.from {
		n.Value = r.to
	}
}
