package webhook

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/drm-cluster/drm/events"
)

// The output of encodeCursor is equivalent to that of encoding/json.
func TestEncodeCursor(t *testing.T) {
	now := time.Date(2026, 11, 24, 8, 30, 0, 120_000_000, time.FixedZone("", 3600))
	at := events.Position{Rev: 1041, Name: "orders/e1"}
	for _, c := range []cursor{
		{},
		{Topics: []string{"orders"}, At: at, Flight: []intent{{Event: "1~a~b", Attempt: 1}}},
		{
			Topics: []string{"a", "b*"}, Source: "jetstream x", At: at, Spec: 7, Rerun: &replayRange{at, at}, FailingSince: now,
			Flight:   []intent{{"1~a~b", 1, "", now}, {"2~a~\"ü\\\n", 12, "<key>", now.UTC()}},
			Taken:    []Attempt{{"1~a~b", 1, now, "12ms", 204, "", ""}, {"2", 2, now.UTC(), "0s", 0, `no "answer"`, "<html>"}},
			Answers:  []askResult{{Rev: 3, Events: 2}},
			Aside:    []Aside{{"1", "why"}},
			Disabled: &Disabled{"why", now, 7},
		},
	} {
		var got, want any
		if err := json.Unmarshal(encodeCursor(c), &got); err != nil {
			t.Fatalf("%v: %s", err, encodeCursor(c))
		}
		if err := json.Unmarshal(mustMarshal(c), &want); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Error(diff)
		}
	}
}
