package httppoll

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// A list of the newest items that has moved past the last poll's has a gap. Lists that never overlap, short ones, and
// ones whose known items were all filtered out have none.
func TestListThatHasMovedOn(t *testing.T) {
	const move, crash, edit = 0, -1, -2
	rig := newRig(t)
	for name, test := range map[string]struct {
		fields string
		size   int
		newest []int // of each poll, or one of the constants
		gaps   int
	}{
		"sliding":       {size: 5, newest: []int{5, 7, 11}},
		"overtaken":     {size: 5, newest: []int{5, 7, 12, 13, 30}, gaps: 2},
		"after-a-move":  {size: 5, newest: []int{5, 7, move, 20}, gaps: 1},
		"quiet-before":  {size: 5, newest: []int{5, 5, move, 20}, gaps: 1},
		"after-a-crash": {size: 5, newest: []int{5, 5, crash, 20}, gaps: 1},
		"after-an-edit": {size: 5, newest: []int{5, 7, edit, 20, 40}, gaps: 2},
		"consumed":      {size: 5, newest: []int{5, 10, 15}},
		"short":         {size: 2, newest: []int{2, 3, 9}},
		"filtered":      {fields: `, "filter": "data.id == 4"`, size: 5, newest: []int{5, 7, 11, 15}},
		"with-a-cursor": {fields: `, "cursor": {"param": "after", "extract": "first(data).id"}`, size: 5, newest: []int{5, 7, 20}},
	} {
		s := serve(t, nil)
		spec := s.spec(t, `, "emit": "items", "id": "data.id"`+test.fields)
		h := rig.startPoller(name, spec)
		for _, newest := range test.newest {
			if newest == edit {
				spec = strings.Replace(spec, `"emit"`, `"filter": "true", "emit"`, 1)
			}
			if newest == move || newest == edit {
				h.close()
			}
			if newest <= move {
				h = rig.startPoller(name, spec)
				continue
			}
			s.setHandler(listNewest(newest, test.size))
			if err := pollOnce(h); err != nil {
				t.Fatal(err)
			}
		}
		if got := strings.Join(shortenGaps(rig.takeOutput()), " "); strings.Count(got, "gap") != test.gaps {
			t.Errorf("%s: got %s, want %d gaps", name, got, test.gaps)
		}
	}
}

// The gap of a list comes before its items. With pages it follows them, and is still reported if the poll is
// interrupted.
func TestListGapIsNotHiddenByItems(t *testing.T) {
	rig, s := newRig(t), serve(t, nil)
	for name, c := range map[string]struct{ fields, want string }{
		"one-page":  {"", `gap( \d+=\S+){5}`},
		"two-pages": {`, "pagination": {"type": "page", "param": "page"}`, `(\d+=\S+ ){5}gap`},
	} {
		spec := s.spec(t, `, "emit": "items", "id": "data.id"`+c.fields)
		for _, step := range []struct {
			newest     int
			secondPage http.HandlerFunc
		}{{5, respondWith("[]")}, {7, respondWith("[]")}, {20, status(http.StatusBadGateway)}, {20, respondWith("[]")}} {
			s.setHandler(func(w http.ResponseWriter, r *http.Request) {
				if r.FormValue("page") == "2" {
					step.secondPage(w, r)
				} else {
					listNewest(step.newest, 5)(w, r)
				}
			})
			h := rig.startPoller(name, spec)
			if err := pollOnce(h); err != nil {
				t.Fatal(err)
			}
			if h.close(); step.newest < 20 {
				rig.takeOutput()
			}
		}
		if got := strings.Join(shortenGaps(rig.takeOutput()), " "); !regexp.MustCompile("^" + c.want + "$").MatchString(got) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

// The first overlap is stored even while the sink holds up the poll that has found it.
func TestOverlapIsStoredBeforeDelivery(t *testing.T) {
	rig := newRig(t)
	s, receiver := serve(t, listNewest(5, 5)), serve(t, status(http.StatusOK))
	h := rig.startPoller("x", s.spec(t, `, "emit": "items", "id": "data.id", "sink": {"type": "http", "url": "`+receiver.URL+`"}`))
	defer h.close()
	if err := pollOnce(h); err != nil {
		t.Fatal(err)
	}
	release, polled := make(chan struct{}), make(chan error, 1)
	receiver.setHandler(func(http.ResponseWriter, *http.Request) { <-release })
	s.setHandler(listNewest(6, 5))
	go func() { polled <- pollOnce(h) }()
	defer func() {
		close(release)
		if err := <-polled; err != nil {
			t.Error(err)
		}
	}()
	wait.UntilState(t, "the overlap is stored", func() (bool, string) {
		records, err := state.Load(t.Context(), rig.store, rig.keys[h])
		hasOverlap := func(r state.Record) bool { return strings.Contains(string(r.Value), `"overlaps":true`) }
		return slices.ContainsFunc(records, hasOverlap), fmt.Sprint(err)
	})
}

// listNewest returns a handler that lists size items, with ids that count down from newest.
func listNewest(newest, size int) http.HandlerFunc {
	var items []string
	for id := newest; id > newest-size; id-- {
		items = append(items, fmt.Sprintf(`{"id": %d}`, id))
	}
	return respondWith("[" + strings.Join(items, ",") + "]")
}
