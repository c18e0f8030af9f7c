//go:build linux

package conservation

import (
	"slices"
	"testing"
)

func TestSampleCoversEverySourceAndSink(t *testing.T) {
	for _, f := range listFaults(1) {
		for seed := range uint64(10) {
			sample := samplePairs(f, seed)
			if again := samplePairs(f, seed); !slices.Equal(sample, again) {
				t.Errorf("%s, seed %d: want the same sample twice, got %v and %v", f.name, seed, sample, again)
			}
			for _, p := range listPairs(f) {
				if !slices.ContainsFunc(sample, func(q pair) bool { return q.source == p.source }) ||
					!slices.ContainsFunc(sample, func(q pair) bool { return q.sink == p.sink }) {
					t.Errorf("%s, seed %d: want the source and the sink of %v, got %v", f.name, seed, p, sample)
				}
			}
		}
	}
}
