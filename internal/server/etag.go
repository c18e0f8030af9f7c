package server

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/control"
)

// An entity tag, and the value of If-Match or If-None-Match (RFC 9110, 8.8.3 and 13.1).
var (
	tagPattern     = regexp.MustCompile(`(W/)?"[^"]*"`)
	tagListPattern = regexp.MustCompile(`^(\*|[ \t,]*(` + tagPattern.String() + `[ \t]*(,[ \t,]*|$))*)$`)
)

// entityTag returns the ETag of a spec's revision.
func entityTag(rev int64) string { return fmt.Sprintf(`"%d"`, rev) }

// precondition returns the If-Match and If-None-Match of a request, evaluated in the order of RFC 9110, 13.2.2. A
// malformed header fails: ignoring it would make a conditional write unconditional.
func precondition(r *http.Request) control.Precondition {
	return func(rev int64) error {
		tag, state := entityTag(rev), "the resource doesn't exist"
		if rev != 0 {
			state = "the resource exists, and its ETag is " + tag
		}
		for _, name := range []string{"If-Match", "If-None-Match"} {
			list, negated := strings.Join(r.Header.Values(name), ","), name == "If-None-Match"
			tags := tagPattern.FindAllString(list, -1)
			matches := rev != 0 && (list == "*" || slices.Contains(tags, tag) || negated && slices.Contains(tags, "W/"+tag))
			switch {
			case r.Header.Values(name) == nil:
			case !tagListPattern.MatchString(list):
				return problem{http.StatusPreconditionFailed, name + ` must be * or ETags in double quotes, such as "48190"`}
			case negated && matches && (r.Method == http.MethodGet || r.Method == http.MethodHead):
				return problem{http.StatusNotModified, state} // net/http drops the body
			case matches == negated:
				return problem{http.StatusPreconditionFailed, name + " failed: " + state}
			}
		}
		return nil
	}
}
