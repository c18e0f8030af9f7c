package state

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/lease"
)

func target(id string) cluster.Key { return cluster.Key{Kind: "websocket", ID: id} }

// Each edit is atomic with its record and independent of the others. If its resource has changed, neither is written.
func TestEditsAreAtomic(t *testing.T) {
	s := open(t, etcdtest.Start(t).Endpoints())
	rs := runBatcher(t, s, Options{}).Open(claim(t, s, "a"))
	path := func(id string) string { return cluster.ResourcePath(target(id)) }
	theirs := commit(t, s, cluster.Op{Path: path("theirs"), Value: []byte("1")}).Rev
	made, err := rs.Edit(testContext(t), []Edit{
		{Key: target("new"), Spec: []byte("2"), Record: put("owned/new", "x")},
		{Key: target("theirs"), Spec: []byte("2"), Record: put("owned/theirs", "x")},
		{Key: target("theirs"), Rev: theirs, Record: put("owned/known", "x")},
	})
	if err != nil || !slices.Equal(made, []bool{true, false, true}) {
		t.Fatalf("%v, %v", made, err)
	}
	if have := loadState(t, s, rs.key); len(have) != 2 || have["owned/new"] != "x" || have["owned/known"] != "x" {
		t.Errorf("kept %v", have)
	}
	specs, revs := map[string]string{}, map[string]int64{}
	list := func() {
		clear(specs)
		below := path("")
		err := s.List(testContext(t), lease.Range{Below: below}, func(b cluster.Batch) error {
			for _, r := range b.Records {
				specs[r.Path[len(below):]], revs[r.Path[len(below):]] = string(r.Value), r.Rev
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if list(); len(specs) != 2 || specs["new"] != "2" || specs["theirs"] != "1" {
		t.Errorf("resources %v", specs)
	}
	forget := Change{Name: "owned/new", Delete: true}
	made, err = rs.Edit(testContext(t), []Edit{
		{Key: target("new"), Rev: revs["new"] - 1, Remove: true, Record: forget},
		{Key: target("theirs"), Rev: theirs, Record: Change{Name: "owned/known", Delete: true}},
	})
	if err != nil || !slices.Equal(made, []bool{false, true}) {
		t.Fatalf("%v, %v", made, err)
	}
	if made, err = rs.Edit(testContext(t), []Edit{{Key: target("new"), Rev: revs["new"], Remove: true, Record: forget}}); err != nil || !made[0] {
		t.Fatalf("%v, %v", made, err)
	}
	if list(); len(specs) != 1 || len(loadState(t, s, rs.key)) != 0 {
		t.Errorf("left are %v and %v", specs, loadState(t, s, rs.key))
	}
}

// A former holder can't edit.
func TestEditIsFenced(t *testing.T) {
	s := open(t, etcdtest.Start(t).Endpoints())
	rs := runBatcher(t, s, Options{}).Open(claim(t, s, "a"))
	claim(t, s, "a")
	_, err := rs.Edit(testContext(t), []Edit{{Key: target("new"), Spec: []byte("2"), Record: put("owned/new", "x")}})
	if have := loadState(t, s, rs.key); !errors.Is(err, ErrFenced) || len(have) != 0 {
		t.Errorf("%v, kept %v", err, have)
	}
}

// Many or large edits are split into requests within etcd's limits.
func TestManyEdits(t *testing.T) {
	s := open(t, etcdtest.Start(t).Endpoints())
	rs := runBatcher(t, s, Options{}).Open(claim(t, s, "a"))
	var edits []Edit
	for i := range 3 * maxEdits {
		id, size := fmt.Sprint(i), 10
		if i < 5 {
			size = 400_000
		}
		edits = append(edits, Edit{Key: target(id), Spec: make([]byte, size), Record: put("owned/"+id, "x")})
	}
	made, err := rs.Edit(testContext(t), edits)
	if err != nil || len(made) != len(edits) || slices.Contains(made, false) {
		t.Errorf("%d made, %v", len(made), err)
	}
	if have := loadState(t, s, rs.key); len(have) != len(edits) {
		t.Errorf("%d kept", len(have))
	}
}
