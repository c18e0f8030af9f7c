package expr

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/base/nearest"
)

// listNames returns the variables of the environment E.
func listNames[E any]() (names []string) {
	for _, f := range reflect.VisibleFields(reflect.TypeFor[E]()) {
		if name := f.Tag.Get("expr"); name != "" {
			names = append(names, name)
		}
	}
	return names
}

// placesOfNames says where the variables are available that only some fields have.
var placesOfNames = map[string]string{
	"data":       "expressions about a message or a response",
	"secret":     "the ${…} of a request",
	"request":    "the ${…} of a request",
	"token":      "the ${…} of a request",
	"next":       "the ${…} of a request for a page",
	"page":       "requests for pages and expressions about them",
	"cursor":     "a poll's request and expressions about its whole response",
	"poll_time":  "a poll's request and expressions about its whole response",
	"items":      "expressions about a poll's whole response",
	"headers":    "expressions about an HTTP response",
	"status":     "expressions about a poll's response, success and invalid_when",
	"body":       "success",
	"cookies":    "auth.token",
	"event":      "expressions about a server-sent event",
	"resume":     "a websocket's requests and expressions about its messages",
	"url_from":   "the ${…} of a websocket",
	"channel":    "expressions about a Redis message",
	"pattern":    "expressions about a Redis message",
	"id":         "expressions about a webhook's event, a Redis message or a poll's item, and a source's spec",
	"topic":      "expressions about a webhook's event",
	"source":     "expressions about a webhook's event",
	"subject":    "expressions about a webhook's event",
	"schema":     "expressions about a webhook's event",
	"extensions": "expressions about a webhook's event",
}

// suggestName returns the remedy for an unknown name in an expression that has the given names.
func suggestName(name string, names []string) string {
	known := "this field has " + strings.Join(names, ", ")
	switch near := nearest.Name(name, names); {
	case name == "time":
		return known + ", and now() is the present time"
	case placesOfNames[name] != "":
		return fmt.Sprintf("%s; %s is available only in %s", known, name, placesOfNames[name])
	case name == "env", len(name) > 2 && name == strings.ToUpper(name):
		return `text needs quotes, and an environment variable is read with {"from_env": "NAME"}`
	case near != "":
		return "did you mean " + near + "?"
	case name == "null":
		return "did you mean nil?"
	case slices.Contains(names, "data"):
		return "did you mean data." + name + "?"
	}
	return known
}
