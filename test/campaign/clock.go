//go:build linux

package campaign

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/drm-cluster/drm/test/fleet"
)

// The kernel has one wall clock for the whole machine, and time namespaces only for the other clocks. So nodes are built
// with testdata/steppedclock, which adds the offset in a file to each reading. The monotonic clock, which timers and
// deadlines use, is unaffected, as when somebody sets the date.

const clockVariable = "CAMPAIGN_CLOCK"

// replacement is a source file that a build replaces or adds.
type replacement struct{ path, text string }

// steppableClock returns the files that link testdata/steppedclock into drm and the lock contender. It needs cgo.
func steppableClock() ([]replacement, error) {
	root, err := fleet.Root()
	if err != nil {
		return nil, err
	}
	const text = "package main\n\nimport _ \"github.com/drm-cluster/drm/test/campaign/testdata/steppedclock\"\n"
	return []replacement{
		{filepath.Join(root, "cmd/drm/steppedclock.go"), text},
		{filepath.Join(root, "test/campaign/testdata/contender/steppedclock.go"), text},
	}, nil
}

// overlay writes the files that stand in for others below a directory, and returns the flag for "go build".
func overlay(dir string, all []replacement) (flag string, err error) {
	replace := map[string]string{}
	for i, r := range all {
		replace[r.path] = filepath.Join(dir, fmt.Sprintf("%d-%s", i, filepath.Base(r.path)))
		if err := os.WriteFile(replace[r.path], []byte(r.text), 0o644); err != nil {
			return "", fmt.Errorf("write overlay: %w", err)
		}
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", fmt.Errorf("write overlay: %w", err)
	}
	path := filepath.Join(dir, "overlay.json")
	if err := os.WriteFile(path, text, 0o644); err != nil {
		return "", fmt.Errorf("write overlay: %w", err)
	}
	return "-overlay=" + path, nil
}

// clock is the wall clock of one node: by how much it differs from the machine's.
type clock struct{ path string }

// newClock returns a clock that is right.
func newClock(path string) (clock, error) {
	c := clock{path}
	return c, c.set(0)
}

// set steps the clock, in one write, to differ by so much from the machine's.
func (c clock) set(by time.Duration) error {
	file, err := os.OpenFile(c.path, os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return fmt.Errorf("step clock: %w", err)
	}
	defer file.Close()
	if _, err := file.WriteAt(binary.NativeEndian.AppendUint64(nil, uint64(by/time.Second)), 0); err != nil {
		return fmt.Errorf("step clock: %w", err)
	}
	return nil
}

// variable is what a node is told of its clock.
func (c clock) variable() string { return clockVariable + "=" + c.path }
