//go:build linux && e2e

package campaign

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
)

var (
	durationFlag = flag.Duration("campaign", 0, "run rounds of faults for this long, instead of one short round")
	deckFlag     = flag.Bool("campaign.deck", false, "inject every fault once; needs an idle machine")
	lenientFlag  = flag.Bool("campaign.lenient", false, "for a busy machine: multiply the time limits by ten, and accept faults without effect")
	lossesFlag   = flag.Int("campaign.losses", 0, "inject machine losses and etcd elections until this many machines have been lost")
	brokenFlag   = flag.Bool("campaign.broken", false, "build drm with one rule broken at a time, and require that a check notices")
	ordinaryFlag = flag.String("campaign.ordinary", "", "run the ordinary events: exact (sequentially, at the default TTL) or quick (in parallel, at twice the TTL)")
	stallFlag    = flag.Bool("campaign.stall", false, "stall etcd's disks and leave them slow; it needs the machine to itself")
	onlyFlag     = flag.String("campaign.only", "", "inject only these faults, separated by commas")
	seedFlag     = flag.Uint64("campaign.seed", 0, "seed of the schedule; 0: a fixed seed for the short forms, a random one otherwise")
)

func TestCampaign(t *testing.T) {
	s := config{seed: *seedFlag, duration: *durationFlag, losses: *lossesFlag, ttl: ttl, lenient: *lenientFlag}
	if s.losses > 0 {
		// A lost machine is detected early while etcd's leader is stable, but right after an election its leases must
		// expire. Elections are included to cover both cases.
		s.only = slices.Concat(machineLossFaults, machineLossFaults, machineLossFaults, []string{"etcd leader killed", "etcd leader frozen"})
	}
	if *onlyFlag != "" {
		s.only = strings.Split(*onlyFlag, ",")
	}
	switch {
	case s.seed == 0 && s.duration == 0 && s.only == nil && !*deckFlag:
		runCampaign(t, shortConfig, nil).reportViolations()
		return
	case s.duration == 0 && s.losses == 0:
		s.seed = cmp.Or(s.seed, shortSeed)
	case s.seed == 0:
		s.seed = rand.Uint64N(1_000_000) + 1
	}
	if s.only != nil && !slices.Contains(s.only, "wall clock stepped") {
		runCampaign(t, s, nil).reportViolations() // that needs no C compiler
		return
	}
	clock, err := steppableClock()
	if err != nil {
		t.Fatal(err)
	}
	runCampaign(t, s, clock).reportViolations()
}

// Ordinary events close no connection. An overloaded machine fences nodes by itself, so no other test may run
// meanwhile. The default TTL leaves a margin of only 200 ms, so the quick form doubles the TTL.
func TestOrdinaryEvents(t *testing.T) {
	exact := *ordinaryFlag == "exact"
	if *ordinaryFlag == "" {
		t.Skip("needs the machine to itself: -run Ordinary -args -campaign.ordinary quick")
	} else if !exact && *ordinaryFlag != "quick" {
		t.Fatalf("-campaign.ordinary is %q, want exact or quick", *ordinaryFlag)
	}
	program, err := fleet.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	ttl := 16 * time.Second
	if exact {
		ttl = 8 * time.Second
	}
	for _, event := range ordinaryEvents() {
		t.Run(event.name, func(t *testing.T) {
			if !exact {
				t.Parallel()
			}
			if err := runOrdinaryEvent(t, program, event, ttl); err != nil {
				t.Error(err)
			}
		})
	}
}

// A stall ends every term at once. Half of the resources must run again while the disks stay slow; the rest and the
// locks are checked once the disks are fast.
func TestRecoveryFromADiskStall(t *testing.T) {
	if !*stallFlag {
		t.Skip("needs the machine to itself: -run DiskStall -args -campaign.stall")
	}
	c := buildAndStart(t, config{seed: shortSeed, ttl: ttl}, nil)
	if c.disks == nil {
		t.Fatal("this machine can't slow down a disk")
	}
	defer func() { c.must(c.limitDisks(0)) }()
	c.must(c.limitDisks(1))
	c.sleepUntil(time.Now(), 3*ttl)
	if open := len(c.liveConns()); open > 0 {
		t.Fatalf("%d connections have outlasted the stall, so there is nothing to recover from", open)
	}
	c.must(c.limitDisks(slowWriteRate))
	// Nodes rejoin one by one, and the moves to them are slow, so a few connections may be closed at any time.
	var open []int // sampled every second
	for since := time.Now(); len(open) < 10 || slices.Min(open[len(open)-10:]) < resources/2; open = append(open, len(c.liveConns())) {
		if time.Since(since) > 90*time.Second {
			t.Fatalf("most resources have not run for ten seconds in a row; open connections: %v", open)
		}
		c.sleepUntil(time.Now(), time.Second)
	}
	c.logf("open connections after the stall: %v", open)
	c.must(c.limitDisks(0))
	c.restoreAndCheck()
	c.finish()
	c.reportViolations()
}

// runCampaign builds drm with the given files replaced, and runs a campaign on it.
func runCampaign(t *testing.T, s config, replaced []replacement) *campaign {
	t.Helper()
	c := buildAndStart(t, s, replaced)
	c.runSchedule()
	return c
}

// buildAndStart builds drm with files replaced, and starts a cluster of it.
func buildAndStart(t *testing.T, s config, replaced []replacement) *campaign {
	t.Helper()
	var err error
	//nolint:usetesting // the logs of a campaign that failed are to stay
	s.dir, err = os.MkdirTemp("", fmt.Sprintf("drm-campaign-%d-", s.seed))
	if err != nil {
		t.Fatal(err)
	}
	log, err := applyEdits(append(lossyConnections, synchronousLog)...)
	if err != nil {
		t.Fatal(err)
	}
	overlayFlag, err := writeOverlay(s.dir, append(replaced, log...))
	if err != nil {
		t.Fatal(err)
	}
	flags := append(long.RaceFlags(), overlayFlag)
	began := time.Now()
	s.program, err = fleet.Build(s.dir, flags...)
	if err != nil {
		t.Fatal(err)
	}
	if err := buildContender(s.dir, flags); err != nil {
		t.Fatal(err)
	}
	t.Logf("drm built in %v", time.Since(began).Round(time.Second))
	return startCampaign(t, s)
}

// Every check can fail: given a build with one rule broken, and the listed faults, the check reports a violation.
func TestBrokenBuildsAreNoticed(t *testing.T) {
	clock, err := steppableClock()
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range brokenBuilds() {
		t.Run(strings.NewReplacer(" ", "_", ",", "").Replace(b.check+" "+b.broken), func(t *testing.T) {
			replaced, err := applyEdits(b.edits...)
			if err != nil {
				t.Fatal(err)
			}
			if !*brokenFlag {
				t.Skip("its text is there; run with -campaign.broken to see it noticed")
			}
			c := runCampaign(t, config{seed: 1, only: b.faults, ttl: ttl}, append(replaced, clock...))
			for _, v := range c.allViolations() {
				if v.check == b.check {
					t.Logf("noticed: %v", v.err)
					c.removeDir()
					return
				}
			}
			t.Errorf("%s: not noticed when %s; noticed instead: %v\n%s", b.check, b.broken, c.allViolations(), c.reproHint())
		})
	}
}
