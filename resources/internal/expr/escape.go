package expr

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"strings"

	"github.com/expr-lang/expr/builtin"
	"github.com/expr-lang/expr/conf"
)

const upperHex = "0123456789ABCDEF"

// EscapeTopic returns text as a part of a topic. Different texts have different results. It writes bytes in hexadecimal
// after _x, because a topic can't have a %: a/b becomes a_x2Fb. Dots are escaped only with asToken.
func EscapeTopic(text string, asToken bool) string {
	escaped := make([]byte, 0, len(text))
	for i, c := range []byte(text) {
		isPlain := 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '-'
		if isPlain || c == '.' && !asToken || c == '_' && !beginsWithEscape(text[i:]) {
			escaped = append(escaped, c)
		} else {
			escaped = append(escaped, '_', 'x', upperHex[c>>4], upperHex[c&15])
		}
	}
	return string(escaped)
}

// beginsWithEscape reports whether text begins like _x2F.
func beginsWithEscape(text string) bool {
	return len(text) >= 4 && text[:2] == "_x" && strings.Trim(text[2:4], upperHex) == ""
}

// addEscapeFuncs adds escapeURL(value) and escapeTopic(value), with which an expression joins text or a number to a URL
// or a topic as one value.
func addEscapeFuncs(c *conf.Config) {
	add := func(name string, escape func(string) (string, error)) {
		signature := []reflect.Type{reflect.TypeFor[func(any) string]()}
		c.Functions[name] = &builtin.Function{Name: name, Types: signature, Func: func(args ...any) (any, error) {
			switch args[0].(type) {
			case string, json.Number, int, int64:
				if text := fmt.Sprint(args[0]); text != "" {
					return escape(text)
				}
			}
			return nil, errors.New(name + " needs a whole number, or text that is not empty; give a default with ??, or convert with string(…)")
		}}
	}
	add("escapeTopic", func(text string) (string, error) { return EscapeTopic(text, true), nil })
	add("escapeURL", func(text string) (string, error) {
		if text == "." || text == ".." { // servers read %2E as a dot
			return "", errors.New(`escapeURL was given "." or "..", which would name another path`)
		}
		return strings.ReplaceAll(url.QueryEscape(text), "+", "%20"), nil
	})
}
