package pipeline

import (
	"encoding/json"
	"fmt"
	"strings"
)

// splitLines is the expression "items" for a server that sends one JSON value, or several with line breaks between
// them.
const splitLines = `type(data) == 'string' ? map(filter(split(data, '\n'), trim(#) != ''), fromJSON(#)) : [data]`

// explainExpression adds the remedy to the error of an expression that has failed on data.
func explainExpression(err error, data any) error {
	if text, ok := data.(string); ok && isJoinedJSON(text) {
		return fmt.Errorf(`%w; the message has several lines of JSON; split it with "items": %q`, err, splitLines)
	}
	return fmt.Errorf("%w; exclude such messages with filter, or use ?. and ?? to allow for missing members", err)
}

// isJoinedJSON reports whether text has several lines that are not blank, and each of them is JSON.
func isJoinedJSON(text string) bool {
	values := 0
	for line := range strings.Lines(text) {
		if json.Valid([]byte(line)) {
			values++
		} else if strings.TrimSpace(line) != "" {
			return false
		}
	}
	return values > 1
}
