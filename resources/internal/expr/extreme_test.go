package expr

import (
	"strings"
	"testing"
)

// The order of the values is not that of their text.
func TestMaxAndMinCompareByValue(t *testing.T) {
	for _, c := range []struct{ source, data, want string }{
		{`max(data)`, `[1, 2.5, 2]`, "2.5"},
		{`max(data)`, `[]`, "<nil>"},
		{`max(data)`, `["9", "10", ""]`, "10"},
		{`min(data)`, `["10", "9"]`, "9"},
		{`max(data)`, `[18446744073709551614, 18446744073709551615, 3]`, "18446744073709551615"},
		{`max(data)`, `["1700000000.000100", "1700000000.000200"]`, "1700000000.000200"},
		{`max(data)`, `["2026-12-01T11:00:00+02:00", "2026-12-01T10:00:00Z", "2026-12-01T10:00:00.50Z"]`, "2026-12-01T10:00:00.50Z"},
		{`max(data)`, `["Wed, 02 Dec 2026 10:00:00 EST", "Thu, 03 Dec 2026 10:00:00 +0100"]`, "Thu, 03 Dec"},
		{`max(map(data, date(#))).Unix()`, `["2026-12-01T10:00:00Z", "2026-11-01"]`, "1796119200"},
		{`max(["7", max(data)])`, `[]`, "7"},
		{`max(["7", data])`, `[3, 5]`, "7"},
		{`max(map(data, .typo))`, `[{"id": 1}]`, "max found nil"},
		{`max(data)`, `[{"id": 1}]`, "max compares numbers and dates"},
		{`max(data)`, `["a", "b"]`, "max compares numbers and dates"},
		{`min(data)`, `[1, "2026-12-01"]`, "min found both numbers and dates"},
		{`max(map(1..50000, data))`, `"2026-12-01"`, ErrTooManySteps.Error()},
	} {
		if got := describeResult(c.source, ParseData([]byte(c.data))); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s of %s: got %s; want %s", c.source, c.data, got, c.want)
		}
	}
}
