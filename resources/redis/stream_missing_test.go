package redis

import (
	"strings"
	"testing"
)

// detectGap decides when entries are missing and where reading continues.
func TestMissing(t *testing.T) {
	t.Parallel()
	at := func(ms uint64) entryID { return entryID{ms: ms} }
	full := streamInfo{exists: true, hasEntries: true, first: at(1), last: at(9), added: 9, length: 9}
	one := streamInfo{exists: true, hasEntries: true, first: at(9), last: at(9), added: 9, length: 1}
	// from a server that does not count entries
	old := streamInfo{exists: true, hasEntries: true, first: at(9), last: at(9), added: unknownCount, length: 1}
	for name, c := range map[string]struct {
		shape  streamInfo
		cursor cursor
		gap    string
		from   entryID
	}{
		"nothing unread":            {full, cursor{at: at(9), added: unknownCount}, "", at(9)},
		"some unread":               {full, cursor{at: at(5), added: unknownCount}, "", at(5)},
		"from the beginning":        {one, cursor{added: unknownCount}, "", at(0)},
		"one of one":                {one, cursor{at: at(8), added: 8}, "", at(8)},
		"one of one, two are gone":  {one, cursor{at: at(6), added: 6}, "may have been trimmed", at(6)},
		"one more than were there":  {one, cursor{at: at(8), added: 9}, "may have been trimmed", at(8)},
		"some gone before the last": {full, cursor{at: at(9), added: 7}, "2 entries before 9-0 were removed", at(9)},
		"begun anew":                {one, cursor{at: at(8), added: 10}, "deleted and recreated", at(8)},
		"lost some in a failover":   {full, cursor{at: at(8), added: 10}, "lost entries", at(8)},
		"lost some, nothing new":    {full, cursor{at: at(9), added: 10}, "lost entries", at(9)},
		"trimmed since it began":    {one, cursor{}, "may have been trimmed", at(0)},
		"not known how many read":   {one, cursor{at: at(8), added: unknownCount}, "may have been trimmed", at(8)},
		"not known how many added":  {old, cursor{at: at(8), added: unknownCount}, "may have been trimmed", at(8)},
		"all are gone":              {streamInfo{exists: true, last: at(9), added: 9}, cursor{at: at(5), added: unknownCount}, "all entries", at(9)},
		"back":                      {full, cursor{at: at(12), added: unknownCount}, "went back to 9-0", at(9)},
		"deleted":                   {streamInfo{}, cursor{at: at(5), added: unknownCount}, "was deleted", at(0)},
		"not there yet":             {streamInfo{}, cursor{added: unknownCount}, "", at(0)},
		"there, and always empty":   {streamInfo{exists: true}, cursor{added: unknownCount}, "", at(0)},
		"back to one entry":         {one, cursor{at: at(12), added: unknownCount}, "went back", at(9)},
		"the cursor's entry is not": {full, cursor{at: entryID{5, 5}, added: unknownCount}, "", entryID{5, 5}},
	} {
		gap, from, _ := c.cursor.detectGap(c.shape)
		if (gap != nil) != (c.gap != "") || gap != nil && !strings.Contains(gap.Reason, c.gap) || from != c.from {
			t.Errorf("%s: gap %v, on from %s; want %q from %s", name, gap, from, c.gap, c.from)
		}
	}
}
