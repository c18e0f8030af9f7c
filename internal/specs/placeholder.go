package specs

import (
	"regexp"
	"strings"
)

// placeholderPattern matches a ${…}.
var placeholderPattern = regexp.MustCompile(`\$\{[^{}]*\}`)

// HasPlaceholder reports whether s contains a ${…}, the syntax that Compose files, shells and CI systems substitute.
func HasPlaceholder(s string) bool {
	return strings.Contains(s, "${") && placeholderPattern.MatchString(s)
}

const unfilledPlaceholder = `has a ${…} placeholder, which is not expanded in this field; write the value itself, or for a secret {"from_env": "NAME"}`
