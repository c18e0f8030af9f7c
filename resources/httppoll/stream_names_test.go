package httppoll

import (
	"strings"
	"testing"
)

func TestCheckEventNames(t *testing.T) {
	for fields, want := range map[string]string{
		`"filter": "event == 'message'"`:                             "filter",
		`"filter": "\"message\" != event"`:                           "filter",
		`"filter": "event in ['put', 'message'] && data.text != ''"`: "filter",
		`"filter": "lower(event) not in ['message']"`:                "filter",
		`"transform": "event == 'message'", "id": "event == 'message'", "items": "event == 'message'", "error": "event != 'message'"`: "transform and id and items and error",
		`"cursor": {"extract": "event == 'message'", "invalid_when": "event != 'message'"}`:                                           "cursor.extract and cursor.invalid_when",
		`"filter": "event in ['', 'message']", "items": "event == 'message' ? data : []"`:                                             "items",

		`"filter": "event in ['', 'message']"`:                 "",
		`"filter": "event == 'message' || event == \"\""`:      "",
		`"filter": "event == 'message' || len(event) == 0"`:    "",
		`"filter": "data.event == 'message'"`:                  "",
		`"filter": "event == 'put' && data.type == 'message'"`: "",
		`"transform": "{message: event + 'message'}"`:          "",
	} {
		got := ""
		if err := CheckEventNames([]byte("{" + fields + "}")); err != nil {
			_, got, _ = strings.Cut(err.Error(), "write event in ['', 'message'] in ")
		}
		if got != want {
			t.Errorf("%s: got a warning about %q; want %q", fields, got, want)
		}
	}
}
