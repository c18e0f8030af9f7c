package httppoll

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/stream"
)

// eventFields are the fields of an http_poll whose expressions see the name of an event.
var eventFields = strings.Fields("filter transform id items error cursor.extract cursor.invalid_when")

// CheckEventNames returns a warning if expressions in the valid spec of an http_poll compare event with BrowserName, and
// not with "". The spec stays valid, because some servers do write that name.
func CheckEventNames(spec []byte) error {
	if !bytes.Contains(spec, []byte(stream.BrowserName)) {
		return nil
	}
	fields := slices.DeleteFunc(slices.Clone(eventFields), func(field string) bool {
		names := expr.ListComparedTexts("event", readText(spec, field))
		return !slices.Contains(names, stream.BrowserName) || slices.Contains(names, "")
	})
	if len(fields) == 0 {
		return nil
	}
	return fmt.Errorf("an event without a name has event == '', not 'message' as in browsers; to match both, write event in ['', 'message'] in %s",
		strings.Join(fields, " and "))
}

// readText returns the string at a path such as cursor.extract in a JSON object, or "".
func readText(object []byte, path string) (text string) {
	for name := range strings.SplitSeq(path, ".") {
		members, _ := scan.Members(object)
		object = members[name]
	}
	_ = json.Unmarshal(object, &text) // the member may be missing
	return text
}
