package terminal

import (
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

// On a terminal a table is truncated to its width, with the cuts marked. Other outputs get the whole table.
func TestTablesFit(t *testing.T) {
	long := strings.Repeat("word ", 40) + "end"
	rows := func() [][]string {
		return [][]string{{"RESOURCE", "STATE", "REASON"}, {"websocket/" + strings.Repeat("x", 90), "held", ""}, {"websocket/é", "pending", long}}
	}
	for _, room := range []int{0, 80, 40, 200} {
		for _, prose := range []bool{false, true} {
			g := Grid{Prose: prose}
			laid := string(g.Format(rows(), room))
			whole := strings.Join(strings.Fields(laid), " ")
			if room == 0 && (!strings.Contains(whole, long) || strings.Contains(whole, "…")) {
				t.Errorf("something is missing where nothing is to be cut:\n%s", laid)
			}
			if prose && !strings.Contains(whole, "word end") {
				t.Errorf("a sentence is cut:\n%s", laid)
			}
			for line := range strings.Lines(laid) {
				if n := utf8.RuneCountInString(strings.TrimSuffix(line, "\n")); room > 0 && n > room {
					t.Errorf("%d characters in a line; want at most %d:\n%s", n, room, laid)
				}
			}
			if room == 80 && !strings.Contains(laid, "…") {
				t.Errorf("nothing shows that something was cut:\n%s", laid)
			}
		}
	}
}

// Tables share their header rows, so formatting must not modify its input.
func TestTablesDoNotModifyTheirRows(t *testing.T) {
	row := []string{"", "two\nlines"}
	before := slices.Clone(row)
	if laid := string(new(Grid).Format([][]string{row}, 0)); laid != "-  two lines\n" || !slices.Equal(row, before) {
		t.Errorf("%q is laid out as %q, and has become %q", before, laid, row)
	}
}
