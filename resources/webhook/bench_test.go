package webhook

import (
	"encoding/json"
	"testing"
)

// laneFixture is a lane with events e0, e1, … that a test leads by hand; whatever it wants written down is.
type laneFixture struct {
	*simulation
	fates map[string]string
}

func newLaneFixture(t *testing.T, change func(*spec)) *laneFixture {
	b := &laneFixture{simulation: newSimulation(t, 1, change), fates: map[string]string{}}
	b.faultFree = true
	b.lane.onFate = b.recordFate
	for _, e := range b.log[:10] {
		b.lane.enqueue(e, b.keyOf(e.Ref()), b.now)
	}
	return b
}

func (b *laneFixture) recordFate(fate string, d *delivery) {
	b.fates[d.ref] = fate
	b.onFate(fate, d)
}

// startReady returns the refs of what begins now, its intents on record.
func (b *laneFixture) startReady() (refs []string) {
	begun, _ := b.admit()
	b.commit()
	for _, d := range begun {
		refs = append(refs, d.ref)
	}
	return refs
}

// finish ends the attempt under way at an event.
func (b *laneFixture) finish(ref string, o outcome) {
	b.t.Helper()
	d := b.lane.active[ref]
	if d == nil {
		b.t.Fatalf("%s is not being sent", ref)
	}
	b.lane.finishAttempt(d, o, b.now)
	b.commit()
}

// entry returns what is on record of an event, and where.
func (b *laneFixture) entry(ref string) (dir string, e entry) {
	for _, dir := range []string{waitingDir, doubtDir, deadDir} {
		if value, ok := b.ledger[dir+ref]; ok {
			if err := json.Unmarshal(value, &e); err != nil {
				b.t.Fatal(err)
			}
			return dir, e
		}
	}
	return "", e
}

func (b *laneFixture) ref(i int) string { return b.log[i].Ref() }

func sequential(s *spec) { s.Concurrency = 1 }
