package expr

import (
	"reflect"

	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/parser"
)

// visitorFunc implements ast.Visitor. A node is visited after its children.
type visitorFunc func(node *ast.Node)

// Visit implements ast.Visitor.
func (f visitorFunc) Visit(node *ast.Node) { f(node) }

// CompileEdited is Compile for a result of any type, with edit applied to each literal text, including the names in an
// object. Texts in a comparison, and those that select a member, stay as they are, so that the program makes the
// same choices.
func CompileEdited[E any](source string, edit func(string) string) (*Program, error) {
	written := map[ast.Node]string{}
	restore := visitorFunc(func(node *ast.Node) {
		if n, isText := (*node).(*ast.StringNode); isText {
			n.Value = written[n]
		}
	})
	code, err := compileCode[E](source, reflect.Interface, func(node *ast.Node) {
		switch n := (*node).(type) {
		case *ast.StringNode:
			written[n], n.Value = n.Value, edit(n.Value)
		case *ast.MemberNode:
			ast.Walk(&n.Property, restore)
		case *ast.BinaryNode:
			if n.Operator != "+" && n.Operator != "??" {
				ast.Walk(node, restore)
			}
		}
	})
	return &Program{sharedCode: &sharedCode{code: code}, source: source, result: reflect.Interface}, err
}

// ListLiteralTexts returns the literal texts of an expression, and what + makes of them if every other operand is 0:
// a, a0, b and a0b for 'a' + data.x + 'b'. A malformed source has none.
func ListLiteralTexts(source string) (texts []string) {
	tree, err := parser.Parse(source)
	if err != nil {
		return nil
	}
	textOf := map[ast.Node]string{}
	ast.Walk(&tree.Node, visitorFunc(func(node *ast.Node) {
		text := "0"
		if n, ok := (*node).(*ast.StringNode); ok {
			text = n.Value
		} else if n, ok := (*node).(*ast.BinaryNode); ok && n.Operator == "+" {
			text = textOf[n.Left] + textOf[n.Right]
		}
		if textOf[*node] = text; text != "0" {
			texts = append(texts, text)
		}
	}))
	return texts
}

// parseRoot returns the outermost node of an expression as it is written, or nil if source is malformed.
func parseRoot(source string) ast.Node {
	tree, err := parser.Parse(source)
	if err != nil {
		return nil
	}
	return tree.Node
}

// isLiteralChoice reports whether each result of node is a literal text.
func isLiteralChoice(node ast.Node) bool {
	if n, ok := node.(*ast.ConditionalNode); ok {
		return isLiteralChoice(n.Exp1) && isLiteralChoice(n.Exp2)
	}
	_, isText := node.(*ast.StringNode)
	return isText
}

// IsSelection reports whether an expression only selects a variable or a part of it, as data?.specs[id] does.
func IsSelection(source string) bool {
	for node := parseRoot(source); ; {
		switch n := node.(type) {
		case *ast.ChainNode:
			node = n.Node
		case *ast.MemberNode:
			node = n.Node
		default:
			_, isVariable := n.(*ast.IdentifierNode)
			return isVariable
		}
	}
}
