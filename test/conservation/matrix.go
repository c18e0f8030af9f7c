//go:build linux

package conservation

import (
	"hash/crc32"
	"math/rand/v2"
	"slices"
)

// pair is a source and a sink, which make a feed.
type pair struct {
	source *sourceType
	sink   *sinkType
}

// String returns the id of the pair's resource, which is also the name of its subtest.
func (p pair) String() string { return p.source.name + "-" + p.sink.name }

// listPairs returns all pairs that can be played under a fault.
func listPairs(f *fault) (pairs []pair) {
	for _, source := range sourceTypes {
		for _, sink := range sinkTypes {
			if p := (pair{source, sink}); findOmission(f, p) == "" {
				pairs = append(pairs, p)
			}
		}
	}
	return pairs
}

// samplePairs returns a few pairs that include each source and each sink of listPairs. The choice depends only on the
// seed and the fault, so a single fault can be played again with the same pairs.
func samplePairs(f *fault, seed uint64) (sample []pair) {
	pairs := listPairs(f)
	random := rand.New(rand.NewPCG(seed, uint64(crc32.ChecksumIEEE([]byte(f.name)))))
	random.Shuffle(len(pairs), func(i, j int) { pairs[i], pairs[j] = pairs[j], pairs[i] })
	isNewSource := func(p pair) bool {
		return !slices.ContainsFunc(sample, func(q pair) bool { return q.source == p.source })
	}
	isNewSink := func(p pair) bool { return !slices.ContainsFunc(sample, func(q pair) bool { return q.sink == p.sink }) }
	for _, p := range pairs {
		if isNewSource(p) && isNewSink(p) {
			sample = append(sample, p)
		}
	}
	for _, p := range pairs {
		if isNewSource(p) || isNewSink(p) {
			sample = append(sample, p)
		}
	}
	return sample
}
