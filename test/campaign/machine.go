//go:build linux

package campaign

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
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

// writeOverlay writes the files that stand in for others below a directory, and returns the flag for "go build".
func writeOverlay(dir string, all []replacement) (flag string, err error) {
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

// envVar is what a node is told of its clock.
func (c clock) envVar() string { return clockVariable + "=" + c.path }

// disks make the disk of single processes slow: the kernel lets through so many of their writes a second and holds up
// the rest, as it does for a container with a limit. Each fsync of etcd is one or two writes.
type disks struct {
	group  string // a directory of the controller blkio, one level above the groups of the members
	device string // major:minor of the disk that the data is on
}

const throttleFile = "blkio.throttle.write_iops_device"

// newDisks makes a group for each of a number of members whose data is in a directory. The error says what this machine
// lacks. close must be called.
func newDisks(dir string, members int) (*disks, error) {
	device, err := deviceOf(dir)
	if err != nil {
		return nil, err
	}
	const controller = "/sys/fs/cgroup/blkio"
	d := &disks{group: filepath.Join(controller, fmt.Sprintf("drm-campaign-%d", os.Getpid())), device: device}
	for i := range members {
		if err := os.MkdirAll(d.cgroupOf(i), 0o755); err != nil {
			return nil, fmt.Errorf("the kernel's controller blkio (of cgroups v1) is needed to slow a disk down: %w", err)
		}
	}
	if _, err := os.Stat(filepath.Join(d.cgroupOf(0), throttleFile)); err != nil {
		return nil, errors.Join(fmt.Errorf("a kernel with CONFIG_BLK_DEV_THROTTLING is needed to slow a disk down: %w", err), d.close())
	}
	return d, nil
}

func (d *disks) cgroupOf(member int) string { return filepath.Join(d.group, strconv.Itoa(member)) }

// limitWrites holds the writes of a member's process down to a number a second; 0 lifts the limit.
func (d *disks) limitWrites(member, pid, writes int) error {
	if err := os.WriteFile(filepath.Join(d.cgroupOf(member), "cgroup.procs"), []byte(strconv.Itoa(pid)), 0); err != nil {
		return fmt.Errorf("slow down disk of process %d: %w", pid, err)
	}
	limit := fmt.Sprintf("%s %d", d.device, writes)
	if err := os.WriteFile(filepath.Join(d.cgroupOf(member), throttleFile), []byte(limit), 0); err != nil {
		return fmt.Errorf("slow down disk of process %d: %w", pid, err)
	}
	return nil
}

// close removes the groups. Their processes must have ended.
func (d *disks) close() error {
	groups, err := filepath.Glob(filepath.Join(d.group, "[0-9]*"))
	errs := []error{err}
	for _, group := range append(groups, d.group) {
		if err := os.Remove(group); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// deviceOf returns the disk that a directory is on. Limits are for whole disks, not for partitions.
func deviceOf(dir string) (string, error) {
	var stat syscall.Stat_t
	if err := syscall.Stat(dir, &stat); err != nil {
		return "", fmt.Errorf("find the disk of %s: %w", dir, err)
	}
	link := fmt.Sprintf("/sys/dev/block/%d:%d", stat.Dev>>8&0xfff, stat.Dev&0xff|stat.Dev>>12&0xfff00)
	path, err := filepath.EvalSymlinks(link)
	if err != nil {
		return "", fmt.Errorf("%s is on no disk that can be slowed down: %w", dir, err)
	}
	if _, err := os.Stat(filepath.Join(path, "partition")); err == nil {
		path = filepath.Dir(path)
	}
	number, err := os.ReadFile(filepath.Join(path, "dev"))
	if err != nil {
		return "", fmt.Errorf("find the disk of %s: %w", dir, err)
	}
	return strings.TrimSpace(string(number)), nil
}
