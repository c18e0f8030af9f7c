package expr

import (
	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/parser"
)

// ListComparedTexts returns the literal texts with which an expression compares a field of its environment: a and b
// for lower(event) in ['a', 'b']. len(event) counts as a comparison with "". A malformed source has none.
func ListComparedTexts(field, source string) []string {
	tree, err := parser.Parse(source)
	if err != nil {
		return nil
	}
	c := comparisons{field: field}
	ast.Walk(&tree.Node, &c)
	return c.texts
}

// comparisons collects the result of ListComparedTexts.
type comparisons struct {
	field string
	texts []string
}

// Visit implements ast.Visitor.
func (c *comparisons) Visit(node *ast.Node) {
	switch n := (*node).(type) {
	case *ast.BinaryNode:
		if n.Operator != "+" {
			c.addTexts(n.Left, n.Right)
			c.addTexts(n.Right, n.Left)
		}
	case *ast.BuiltinNode:
		if n.Name == "len" && len(n.Arguments) == 1 && n.Arguments[0].String() == c.field {
			c.texts = append(c.texts, "")
		}
	}
}

// addTexts records the text or the list of texts in literal, if operand refers to the field.
func (c *comparisons) addTexts(operand, literal ast.Node) {
	switch n := literal.(type) {
	case *ast.StringNode:
		if findUses(operand, c.field).count > 0 {
			c.texts = append(c.texts, n.Value)
		}
	case *ast.ArrayNode:
		for _, element := range n.Nodes {
			c.addTexts(operand, element)
		}
	}
}
