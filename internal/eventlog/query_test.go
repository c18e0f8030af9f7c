package eventlog

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/cloudevent"
)

func TestTopicsAreListed(t *testing.T) {
	t.Parallel()
	r := newRig(t, Options{})
	rev := r.publish("orders/a", "1", "orders/b.c", "2", "orders2/a", "3", "billing.eu/a", "4", "billing.us/a", "5", "or ders/a", "6", "stray", "7")
	for _, c := range []struct {
		topics []string
		want   []string
	}{
		{[]string{"orders"}, []string{"orders/" + cloudevent.DerivedID("b.c", rev), "orders/a"}},
		{[]string{"*.eu", "billing.*"}, []string{"billing.eu/a", "billing.us/a"}},
		{[]string{"orders*", "orders", "nothing"}, []string{"orders/" + cloudevent.DerivedID("b.c", rev), "orders/a", "orders2/a"}},
		{[]string{"*"}, []string{"billing.eu/a", "billing.us/a", "orders/" + cloudevent.DerivedID("b.c", rev), "orders/a", "orders2/a"}},
		{nil, nil},
	} {
		var found []string
		err := List(r.ctx, r.store, c.topics, func(l Listed) error {
			if l.At.Rev != rev || l.Ref() != fmt.Sprintf("%016x~%s~%s", rev, l.Topic, l.ID) {
				t.Errorf("%+v has the ref %s", l, l.Ref())
			}
			found = append(found, l.At.Name)
			return nil
		})
		slices.Sort(found)
		slices.Sort(c.want)
		if err != nil || !slices.Equal(found, c.want) {
			t.Errorf("%v: %v, %v; want %v", c.topics, found, err, c.want)
		}
	}
	enough := errors.New("enough")
	if err := List(r.ctx, r.store, []string{"*"}, func(Listed) error { return enough }); !errors.Is(err, enough) {
		t.Errorf("an error of each: %v", err)
	}
}

func TestPositionsAreFoundByTime(t *testing.T) {
	t.Parallel()
	r := newRig(t, Options{})
	begin := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	var at []events.Position
	for i := range 60 {
		value := fmt.Sprintf(`{"time":%q,"data":%d}`, begin.Add(time.Duration(i)*time.Hour).Format(time.RFC3339), i)
		if i%3 == 1 || i >= 20 && i < 50 {
			value = fmt.Sprint(i) // has no time
		}
		name := fmt.Sprintf("orders/e%02d", i)
		at = append(at, events.Position{Rev: r.publish(name, value), Name: name})
	}
	for hours, want := range map[int]events.Position{-1: {}, 0: {}, 2: at[0], 3: at[2], 15: at[14], 17: at[15], 50: at[18], 51: at[50], 59: at[57], 60: at[59], 1000: at[59]} {
		got, err := Since(r.ctx, r.store, []string{"orders"}, begin.Add(time.Duration(hours)*time.Hour))
		if err != nil || got != want {
			t.Errorf("since hour %d: after %v, %v; want %v", hours, got, err, want)
		}
	}
	r.publish("plain/a", "1")
	if _, err := Since(r.ctx, r.store, []string{"plain"}, begin); !errors.Is(err, ErrNoTimes) {
		t.Errorf("of a log without times: %v", err)
	}
	if got, err := Since(r.ctx, r.store, []string{"nothing"}, begin); err != nil || got != (events.Position{}) {
		t.Errorf("of no log: %v, %v", got, err)
	}
}

// Imported events with old times are found by their publishing time.
func TestTimesOfPublishersMoveNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t, Options{})
	begin := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	var at []events.Position
	for i := range 30 {
		value := fmt.Sprintf(`{"specversion":"1.0","time":"2020-01-01T00:00:00Z","_drm":{"published":%q}}`, begin.Add(time.Duration(i)*time.Hour).Format(time.RFC3339))
		switch {
		case i%5 == 3:
			value = `{"time":"2020-01-01T00:00:00Z","data":1}` // put with etcdctl
		case i >= 20:
			value = fmt.Sprintf(`{"time":%q,"data":1}`, begin.Add(time.Duration(i)*time.Hour).Format(time.RFC3339))
		}
		name := fmt.Sprintf("orders/e%02d", i)
		at = append(at, events.Position{Rev: r.publish(name, value), Name: name})
	}
	for hours, want := range map[int]events.Position{0: {}, 2: at[1], 4: at[2], 5: at[4], 19: at[17], 22: at[21], 29: at[27]} {
		got, err := Since(r.ctx, r.store, []string{"orders"}, begin.Add(time.Duration(hours)*time.Hour))
		if err != nil || got != want {
			t.Errorf("since hour %d: after %v, %v; want %v", hours, got, err, want)
		}
	}
}

func TestTopicQuery(t *testing.T) {
	r := newRig(t, Options{})
	var revs []int64
	for _, id := range []string{"d", "c", "b", "a"} {
		revs = append(revs, r.publish("orders/"+id, `{"type":"x","data":1}`))
	}
	r.publish("orders2/z", "1")
	after := func(rev int64) *events.Position { return &events.Position{Rev: rev} }
	for _, c := range []struct {
		after *events.Position
		most  int
		want  string
		more  bool
	}{
		{nil, 2, "[orders/b orders/a]", false},
		{nil, 10, "[orders/d orders/c orders/b orders/a]", false},
		{after(0), 3, "[orders/d orders/c orders/b]", true},
		{after(revs[0]), 2, "[orders/d orders/c]", true}, // a position without a name is before those of its revision
		{&events.Position{Rev: revs[0], Name: "orders/d"}, 3, "[orders/c orders/b orders/a]", false},
		{after(revs[3] + 1), 3, "[]", false},
	} {
		got, err := ReadTopic(r.ctx, r.store, "orders", c.after, c.most)
		if err != nil || fmt.Sprint(names(got.Events)) != c.want || got.More != c.more {
			t.Errorf("%d after %v: %v, more: %v, %v; want %s, %v", c.most, c.after, names(got.Events), got.More, err, c.want, c.more)
		}
	}
}

func TestQueryIsBounded(t *testing.T) {
	r := newRig(t, Options{})
	for i := range 5 {
		r.publish(fmt.Sprintf("orders/e%d", i), strings.Repeat("x", 1<<20))
	}
	for after, want := range map[*events.Position]string{nil: "[orders/e1 orders/e2 orders/e3 orders/e4]", {}: "[orders/e0 orders/e1 orders/e2 orders/e3]"} {
		got, err := ReadTopic(r.ctx, r.store, "orders", after, 5)
		if err != nil || fmt.Sprint(names(got.Events)) != want || got.More != (after != nil) {
			t.Errorf("after %v: %v, more: %v, %v; want %s", after, names(got.Events), got.More, err, want)
		}
	}
}

func TestEventMarshalsAsJSON(t *testing.T) {
	for _, c := range []struct{ value, want string }{
		{`{"specversion":"1.0","id":"o 1","type":"x","shard":"7","data":{"n": 1}}`, `"type":"x","source":"drm/topics/t","extensions":{"shard":"7"},"datacontenttype":"application/json","data":{"n":1}}`},
		{`{"datacontenttype":"text/plain","data":"hi"}`, `"datacontenttype":"text/plain","data":"hi"}`},
		{"\xff", `"datacontenttype":"application/octet-stream","data_base64":"/w=="}`},
		{`{"specversion":"1.0"}`, `"source":"drm/topics/t"}`},
	} {
		e := events.Event{Topic: "t", ID: "a", At: events.Position{Rev: 7, Name: "t/a"}}
		decodeEvent(&e, []byte(c.value))
		got, err := json.Marshal(e)
		if err != nil || !strings.HasPrefix(string(got), `{"id":"a",`) || !strings.Contains(string(got), `"topic":"t","position":"7/t/a",`) || !strings.HasSuffix(string(got), c.want) {
			t.Errorf("%s is encoded as %s, %v", c.value, got, err)
		}
	}
}

func TestAWindowKeepsTheFirst(t *testing.T) {
	for _, n := range []int{0, 1, 9, 10, 11, 19, 20, 21, 1000} {
		values := rand.New(rand.NewPCG(1, uint64(n))).Perm(n)
		w := NewWindow(10, cmp.Compare[int])
		for _, v := range values {
			if w.Add(v); cap(w.items) > 64 {
				t.Fatalf("of %d it holds %d", n, cap(w.items))
			}
		}
		first, more := w.First()
		slices.Sort(values)
		if !slices.Equal(first, values[:min(n, 10)]) || more != (n > 10) {
			t.Errorf("of %d it kept %v, more: %v", n, first, more)
		}
		w.Add(n)
		if _, more := w.First(); more != (n >= 10) {
			t.Errorf("of one more than %d, more: %v", n, more)
		}
	}
}
