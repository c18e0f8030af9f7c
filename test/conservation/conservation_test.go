//go:build linux && e2e

package conservation

import (
	"flag"
	"regexp"
	"slices"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
)

var (
	allFlag   = flag.Bool("conservation.all", false, "play every pair of a source and a sink under each fault, instead of a sample")
	pairsFlag = flag.String("conservation.pairs", "", "play the pairs whose name, SOURCE-SINK, matches this regular expression")
	seedFlag  = flag.Uint64("conservation.seed", 1, "seed of the sample, of the faults that overlap, and of the changes of devices")
)

// Every message is accounted for under every fault. -run Conservation/FAULT selects faults.
func TestConservation(t *testing.T) {
	selected, err := regexp.Compile(*pairsFlag)
	must(t, err)
	program, err := fleet.Build(t.TempDir(), long.RaceFlags()...)
	must(t, err)
	sampled := !*allFlag && *pairsFlag == ""
	if sampled {
		t.Logf("the sample is that of -conservation.seed=%d", *seedFlag)
	}
	for _, f := range listFaults(*seedFlag) {
		t.Run(f.name, func(t *testing.T) {
			pairs := slices.DeleteFunc(listPairs(f), func(p pair) bool { return !selected.MatchString(p.String()) })
			if sampled {
				pairs = samplePairs(f, *seedFlag)
			}
			if len(pairs) == 0 {
				t.Skipf("no pair of this fault matches %q", *pairsFlag)
			}
			t.Parallel()
			startStage(t, program, f, pairs).play()
		})
	}
}

// A subscriber that applies the changes of a poll, or the snapshots and messages of a socket, ends with the provider's
// devices. -run Devices/FAULT selects faults.
func TestDevices(t *testing.T) {
	selected, err := regexp.Compile(*pairsFlag)
	must(t, err)
	program, err := fleet.Build(t.TempDir(), long.RaceFlags()...)
	must(t, err)
	sinks := deviceSinks
	if !*allFlag && *pairsFlag == "" {
		sinks = sinks[:1]
	}
	for _, f := range listDeviceFaults(*allFlag) {
		for _, sink := range sinks {
			pairs := slices.DeleteFunc(listDevicePairs(f, sink, *seedFlag), func(p pair) bool { return !selected.MatchString(p.String()) })
			if len(pairs) == 0 {
				continue
			}
			t.Run(f.name+"/"+sink.name, func(t *testing.T) {
				t.Parallel()
				startStage(t, program, f, pairs).playDevices()
			})
		}
	}
}
