package httppoll

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/state"
)

// Whoever holds the resource, each poll delivers exactly what its list has more than the last one, and no two messages
// share an id. The store keeps only the last list.
func TestItemsWithoutIDAreComparedWithTheLastList(t *testing.T) {
	rig, random := newRig(t), rand.New(rand.NewPCG(3, 4))
	for id, c := range map[string]struct {
		fields          string
		longest, values int
	}{
		"short":  {"", 4, 3},
		"long":   {"", 1500, 1000},
		"pages":  {`, "pagination": {"type": "link"}`, 9, 3},
		"cursor": {`, "cursor": {"param": "c", "extract": "len(items)"}`, 4, 3},
		"time":   {`, "query": {"t": "${time.Unix()}"}`, 4, 3},
	} {
		s := serve(t, nil)
		spec := s.spec(t, `, "emit": "items", "emit_gaps": false`+c.fields)
		h := rig.startPoller(id, spec)
		var last, ids []string
		for poll := range 30 {
			list := make([]string, random.IntN(c.longest+1))
			for i := range list {
				list[i] = strconv.Itoa(random.IntN(c.values))
			}
			var want, got []string
			for _, item := range list {
				if i := slices.Index(last, item); i >= 0 {
					last = slices.Delete(last, i, i+1)
				} else {
					want = append(want, item)
				}
			}
			last = slices.Clone(list)
			s.setHandler(func(w http.ResponseWriter, r *http.Request) {
				from, _ := strconv.Atoi(r.FormValue("from"))
				page := list[from:]
				if id == "pages" && len(page) > 2 {
					page = page[:2]
					w.Header().Set("Link", fmt.Sprintf("<?from=%d>; rel=next", from+2))
				}
				fmt.Fprintf(w, "[%s]", strings.Join(page, ","))
			})
			if random.IntN(3) == 0 {
				h = rig.startPoller(id, spec)
			}
			if err := pollOnce(h); err != nil {
				t.Fatal(err)
			}
			for _, message := range rig.takeOutput() {
				name, data, _ := strings.Cut(message, "=")
				ids, got = append(ids, name), append(got, data)
			}
			if !slices.Equal(got, want) {
				t.Fatalf("%s: poll %d delivered %.200s; want %.200s", id, poll, fmt.Sprint(got), fmt.Sprint(want))
			}
			records, err := state.Load(t.Context(), rig.store, rig.keys[h])
			stored := 0
			for _, r := range records {
				if strings.HasPrefix(r.Name, seenDir) {
					stored += len(r.Value)/8 - 1
				}
			}
			if err != nil || stored != len(list) {
				t.Fatalf("%s: after poll %d, %d items are stored (%v); want %d", id, poll, stored, err, len(list))
			}
		}
		if n := len(distinct(ids)); n != len(ids) {
			t.Errorf("%s: %d messages have %d ids; want one each", id, len(ids), n)
		}
	}
}

// Only a complete list makes a poll forget, and only without dedupe.ttl.
func TestWhatForgetsNoItem(t *testing.T) {
	rig := newRig(t)
	const link = "</2>; rel=next\n"
	whole := routes(map[string]string{"/l": link + "[1]", "/2": "[2, 2]"})
	for id, c := range map[string]struct {
		fields  string
		between http.HandlerFunc
	}{
		"failure":     {"", status(http.StatusBadGateway)},
		"failed-page": {"", routes(map[string]string{"/l": link + "[1]"})},
		"no-list":     {"", respondWith(`{"error": 1}`)},
		"ttl":         {`, "dedupe": {"ttl": "24h"}`, respondWith("[]")},
	} {
		s := serve(t, whole)
		h := rig.startPoller(id, s.spec(t, `, "emit": "items", "pagination": {"type": "link"}`+c.fields))
		rig.expectPoll(h, "1 2 2")
		for _, answer := range []http.HandlerFunc{c.between, whole, whole} {
			s.setHandler(answer)
			rig.expectPoll(h, "")
		}
	}
}

// A token that is taken from the last item may select that item again.
func TestInclusiveTokenMakesNoCopies(t *testing.T) {
	rig := newRig(t)
	s := serve(t, routes(map[string]string{"/l": "[1, 1, 2]", "/l?from=2": "[2, 3]"}))
	rig.expectPoll(rig.startPoller("a", s.spec(t, `, "emit": "items",
		"pagination": {"type": "cursor", "param": "from", "next": "len(items) == 3 ? last(items) : nil"}`)), "1 1 2 3")
}

// Many servers answer each page number beyond the last with the last page, in a body that differs.
func TestLastPageUnderOtherNumbersMakesNoCopies(t *testing.T) {
	rig, s := newRig(t), serve(t, listPages(2, "2"))
	h := rig.startPoller("a", s.spec(t, `, "emit": "items", "items": "data.list", "pagination": {"type": "page", "param": "p"}`))
	for _, want := range []string{"1 2", "", ""} {
		rig.expectPoll(h, want)
	}
}

// The state is that which 0.7 stored after the lists [1, 3] and [1, 1, 2].
func TestUpgradeRepeatsNoEqualItem(t *testing.T) {
	const keys = "\xf2\xa0\x0f\xa5\x4e\x3b\xe4\x48\x79\xa3\x70\x35\x85\x0f\xbf\xfa\x02\xc9\x1c\xd3\xf7\xca\x74\x70"
	rig, s := newRig(t), serve(t, nil)
	spec := s.spec(t, `, "emit": "items"`)
	if err := rig.startPoller("a", spec).store.runState.Write(t.Context(),
		state.Change{Name: recordName, Value: []byte(`{"at":"2027-01-08T07:24:11Z","spec":2,"asked":"025bfcef57ac5182","subject":"025bfcef57ac5182",
			"listing":{"source":"1378c810326a9830","count":3,"first":17482990956108833864,"last":200723355115615344,"overlaps":true},"hashes":2,"own_from":1}`)},
		state.Change{Name: "seen/0000000000000001", Value: append(binary.BigEndian.AppendUint64(nil, uint64(time.Now().Unix())), keys...)},
	); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct{ list, want string }{{"[1, 1, 2]", ""}, {"[1, 1, 2]", ""}, {"[1, 1, 1, 2, 3]", "1 3"}} {
		s.setHandler(respondWith(step.list))
		rig.expectPoll(rig.startPoller("a", spec), step.want)
	}
}
