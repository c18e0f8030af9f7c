package source

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/websocket"
)

// listWriter makes the websockets match specs, by id, in the way of one manager. It returns whether the manager has
// reported a conflict.
type listWriter func(specs map[string]string) (conflict bool)

// listWriters has a constructor for each manager.
var listWriters = map[string]func(*testing.T, *rig, *control.Client) listWriter{
	"apply": func(t *testing.T, _ *rig, c *control.Client) listWriter {
		return func(specs map[string]string) bool {
			var wanted []control.Wanted
			for id, spec := range specs {
				wanted = append(wanted, control.Wanted{Kind: "websocket", ID: id, Spec: []byte(spec)})
			}
			plan, refused := c.PlanApply(t.Context(), wanted, control.ApplyOptions{Owner: "o", Prune: true, MaxRemoval: 1})
			if refused == nil {
				if err := c.Apply(t.Context(), plan); err != nil {
					t.Fatal(err)
				}
			}
			return refused != nil
		}
	},
	"Sync": func(t *testing.T, _ *rig, c *control.Client) listWriter {
		return func(specs map[string]string) bool {
			encoded := map[string][]byte{}
			for id, spec := range specs {
				encoded[id] = []byte(spec)
			}
			if err := c.Sync(t.Context(), "websocket", encoded); err != nil {
				t.Fatal(err)
			}
			return false
		}
	},
	"source": func(t *testing.T, rig *rig, _ *control.Client) listWriter {
		s := serve(t, "")
		h := rig.startSource("s", s.spec(t, all))
		return func(specs map[string]string) bool {
			var entries []string
			for id, spec := range specs {
				entries = append(entries, fmt.Sprintf(`{"id": %q, %s`, id, spec[1:]))
			}
			s.setHandler(respondWith(`{"data": [` + strings.Join(entries, ",") + `]}`))
			h.pollOnce(t)
			return rig.shown["s"].Err != nil
		}
	},
}

// managedSpecs are the specs of TestManagersAgree, by name.
var managedSpecs = map[string]string{
	"1":           `{"url":"wss://x.example/1","weight":2,"subscribe":[{"a":1,"b":2}]}`,
	"1-formatted": `{"subscribe": [ {"a": 1, "b": 2} ], "url": "wss:\/\/x.example\/1", "weight": 2}`,
	"1-reordered": `{"url":"wss://x.example/1","weight":2,"subscribe":[{"b":2,"a":1}]}`,
	"1-paused":    `{"paused":true,"url":"wss://x.example/1","weight":2,"subscribe":[{"a":1,"b":2}]}`,
	"2":           `{"url":"wss://x.example/2"}`,
	"3":           `{"url":"wss://x.example/3"}`,
}

// drm apply, Sync and a source treat pauses, edits, removals and returns alike. Sync differs only in that it owns the
// whole kind.
//
// A scenario starts with the spec 1 listed. Its steps are by the manager (list, unlist) or by an operator (all others).
// The result describes the resource after the last step: its URL's path or "absent", and what is remarkable about it.
func TestManagersAgree(t *testing.T) {
	rig := newRig(t)
	for name, c := range map[string]struct{ steps, want, wantOfSync string }{
		"a new spec":                     {steps: "list 2", want: "2"},
		"other formatting":               {steps: "list 1-formatted", want: "1 unwritten"},
		"another order in a message":     {steps: "list 1-reordered", want: "1"},
		"reformatted by hand":            {steps: "put 1-formatted, list 2", want: "2"},
		"paused":                         {steps: "pause, list 1-formatted", want: "1 paused unwritten"},
		"paused and updated":             {steps: "pause, list 2", want: "2 paused"},
		"paused, updated and resumed":    {steps: "pause, list 2, resume, list 3", want: "3"},
		"paused and unlisted":            {steps: "pause, unlist", want: "1 paused unwritten", wantOfSync: "absent pruned"},
		"paused, unlisted and resumed":   {steps: "pause, unlist, resume, unlist", want: "absent pruned", wantOfSync: "absent unwritten pruned"},
		"paused, unlisted and listed":    {steps: "pause, unlist, list 2", want: "2 paused", wantOfSync: "2 pruned"},
		"paused by the list":             {steps: "list 1-paused, list 1", want: "1"},
		"paused by the list and resumed": {steps: "list 1-paused, resume, list 2, list 1-paused", want: "1 paused"},
		"paused by the list, unlisted":   {steps: "list 1-paused, unlist", want: "absent pruned"},
		"edited":                         {steps: "put 3, list 2", want: "3 unwritten conflict", wantOfSync: "2"},
		"edited and unlisted":            {steps: "put 3, unlist", want: "3 unwritten", wantOfSync: "absent pruned"},
		"edited like the list":           {steps: "put 2, list 2, unlist", want: "absent pruned"},
		"edited and restored":            {steps: "put 3, list 2, put 1, list 3, unlist", want: "absent pruned"},
		"removed by hand":                {steps: "remove, list 1-formatted", want: "1"},
		"removed by hand and unlisted":   {steps: "remove, unlist", want: "absent unwritten"},
		"replaced by hand and unlisted":  {steps: "remove, put 1, unlist", want: "1 unwritten", wantOfSync: "absent pruned"},
		"unlisted":                       {steps: "unlist", want: "absent pruned"},
		"unlisted and listed":            {steps: "unlist, list 1", want: "1 pruned"},
		"unlisted, listed and updated":   {steps: "unlist, list 1, list 2", want: "2 pruned"},
	} {
		t.Run(name, func(t *testing.T) {
			for manager := range listWriters {
				want := c.want
				if manager == "Sync" {
					want = cmp.Or(c.wantOfSync, want)
				}
				if got := rig.playScenario(t, manager, "list 1, "+c.steps); got != want {
					t.Errorf("%s: after %s, the result is %q; want %q", manager, c.steps, got, want)
				}
			}
		})
	}
}

// playScenario plays the steps of a scenario of TestManagersAgree, and returns its result.
func (r *rig) playScenario(t *testing.T, manager, steps string) string {
	ctx, key := t.Context(), cluster.Key{Kind: "websocket", ID: rand.Text()}
	c := control.New(control.Config{Store: control.NewStore(r.store, lease.Boottime), Kind: func(kind string) control.Kind {
		return control.Kind{Check: func(spec json.RawMessage) error { return r.builtIn[websocket.Kind].Check(spec) }}
	}})
	write, conflict := listWriters[manager](t, r, c), false
	var before, after cluster.Record
	for step := range strings.SplitSeq(steps, ", ") {
		var err error
		switch verb, spec, _ := strings.Cut(step, " "); verb {
		case "list":
			conflict = write(map[string]string{key.ID: managedSpecs[spec]})
		case "unlist":
			conflict = write(nil)
		case "put":
			err = c.Put(ctx, key, []byte(managedSpecs[spec]))
		case "remove":
			err = c.Remove(ctx, key)
		default:
			_, err = c.SetPaused(ctx, key, verb == "pause")
		}
		if err != nil && !errors.Is(err, cluster.ErrNoResource) {
			t.Fatal(err)
		}
		before = after
		after, _ = c.Spec(ctx, key)
	}
	origin, err := control.ReadOrigin(ctx, r.store, key)
	if err != nil {
		t.Fatal(err)
	}
	spec := struct {
		URL    string
		Paused bool
	}{URL: "absent"}
	_ = json.Unmarshal(after.Value, &spec) // it fails if the resource is absent
	words := []string{path.Base(spec.URL)}
	for i, holds := range []bool{spec.Paused, before.Rev == after.Rev, conflict, origin.Pruned != 0} {
		if holds {
			words = append(words, []string{"paused", "unwritten", "conflict", "pruned"}[i])
		}
	}
	return strings.Join(words, " ")
}

// The owner records of earlier releases stay valid. Their digest rounds decimals.
func TestOlderOwnerRecord(t *testing.T) {
	rig := newRig(t)
	s := serve(t, list())
	const rounded = `{"subscribe":[{"price":0.12345678901234568}],"url":"wss://x.example/1"}`
	rig.put(socket("a"), "{}")
	rig.put("state/source/s/owned/websocket/a", fmt.Sprintf("%x", digestOf([]byte(rounded))))
	rig.put(socket("a"), strings.Replace(rounded, "568", "567891", 1))
	rig.startSource("s", s.spec(t, all)).pollOnce(t)
	rig.expect("no longer listed", "", "s", "")
}
