package httppoll

import (
	"fmt"
	"strings"
	"testing"
)

// A list of the newest items that has moved past the last poll's has a gap. Lists that never overlap, short ones, and
// ones whose known items were all filtered out have none.
func TestListThatHasMovedOn(t *testing.T) {
	rig := newRig(t)
	for name, test := range map[string]struct {
		fields string
		size   int
		newest []int // of each poll; 0 moves the resource
		gaps   int
	}{
		"sliding":       {size: 5, newest: []int{5, 7, 11}},
		"overtaken":     {size: 5, newest: []int{5, 7, 12, 13, 30}, gaps: 2},
		"after-a-move":  {size: 5, newest: []int{5, 7, 0, 20}, gaps: 1},
		"quiet-before":  {size: 5, newest: []int{5, 5, 0, 20}, gaps: 1},
		"consumed":      {size: 5, newest: []int{5, 10, 15}},
		"short":         {size: 2, newest: []int{2, 3, 9}},
		"filtered":      {fields: `, "filter": "data.id == 4"`, size: 5, newest: []int{5, 7, 11, 15}},
		"with-a-cursor": {fields: `, "cursor": {"param": "after", "extract": "first(data).id"}`, size: 5, newest: []int{5, 7, 20}},
	} {
		s := serve(t, nil)
		spec := s.spec(t, `, "emit": "items", "id": "data.id"`+test.fields)
		h := rig.startPoller(name, spec)
		for _, newest := range test.newest {
			if newest == 0 {
				h.close()
				h = rig.startPoller(name, spec)
				continue
			}
			var items []string
			for id := newest; id > newest-test.size; id-- {
				items = append(items, fmt.Sprintf(`{"id": %d}`, id))
			}
			s.setHandler(respondWith("[" + strings.Join(items, ",") + "]"))
			if err := pollOnce(h); err != nil {
				t.Fatal(err)
			}
		}
		if got := strings.Join(shortenGaps(rig.takeOutput()), " "); strings.Count(got, "gap") != test.gaps {
			t.Errorf("%s: got %s, want %d gaps", name, got, test.gaps)
		}
	}
}
