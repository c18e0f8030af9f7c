package mask

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// Problem completes an error message that begins with the field that Find returned.
const Problem = "contains " + Sign + ", the mask that drm shows in place of a possible secret; write the real value " +
	`(drm get -o yaml exports it). If you do mean these letters, write \u0078xxxx in JSON`

// masked matches Sign where masking leaves it: in place of a whole token, or of a part of a URL.
var masked = regexp.MustCompile(`(^|[^\w+/=-])` + Sign + `($|[^\w+/=-])|[/=]` + Sign + `($|[/@&?#"])`)

// Find returns the first field of a JSON spec whose value contains a mask, such as "url" or "subscribe[0].key", or ""
// if there is none.
func Find(spec []byte) (field string) {
	var value any
	decoder := json.NewDecoder(bytes.NewReader(bytes.TrimPrefix(spec, []byte("\ufeff"))))
	decoder.UseNumber()
	if !bytes.Contains(spec, []byte(Sign)) || decoder.Decode(&value) != nil {
		return ""
	}
	field, _ = findMask(value)
	return strings.TrimPrefix(field, ".")
}

func findMask(value any) (path string, found bool) {
	switch value := value.(type) {
	case string:
		return "", masked.MatchString(value)
	case []any:
		for i, element := range value {
			if path, found := findMask(element); found {
				return fmt.Sprintf("[%d]%s", i, path), true
			}
		}
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(value)) {
			if path, found := findMask(value[name]); found {
				return "." + name + path, true
			}
		}
	}
	return "", false
}
