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

	"github.com/drm-cluster/drm/internal/testing/builddir"
)

// clockVariable names the file that holds a node's clock offset. The kernel has one wall clock, which time namespaces
// don't cover, so nodes are built with testdata/steppedclock, which adds the offset to each reading. As when an
// operator sets the date, the monotonic clock of timers and deadlines is unaffected.

const clockVariable = "CAMPAIGN_CLOCK"

// replacement is a source file that a build replaces or adds.
type replacement struct{ path, text string }

// steppableClock returns the files that link testdata/steppedclock into drm and the lock contender. It needs cgo.
func steppableClock() ([]replacement, error) {
	root, err := builddir.Root()
	if err != nil {
		return nil, err
	}
	const text = "package main\n\nimport _ \"github.com/drm-cluster/drm/test/campaign/testdata/steppedclock\"\n"
	return []replacement{
		{filepath.Join(root, "cmd/drm/steppedclock.go"), text},
		{filepath.Join(root, "test/campaign/testdata/contender/steppedclock.go"), text},
	}, nil
}

// writeOverlay writes the replacement files to dir, and returns the -overlay flag for "go build".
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

// clock is a node's wall clock: a file that holds its offset from the machine's clock.
type clock struct{ path string }

// newClock creates a clock with an offset of zero.
func newClock(path string) (clock, error) {
	c := clock{path}
	return c, c.set(0)
}

// set changes the offset to by, in a single write.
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

// envVar returns the environment entry that makes a node use this clock.
func (c clock) envVar() string { return clockVariable + "=" + c.path }

// disks throttles the disk writes of single processes with cgroups, like a container's I/O limit. Each fsync of etcd is
// one or two writes.
type disks struct {
	group  string // blkio cgroup that is the parent of the members' cgroups
	device string // major:minor of the data's disk
}

const throttleFile = "blkio.throttle.write_iops_device"

// newDisks creates a cgroup for each etcd member, whose data is under dir. The error names what this machine lacks. The
// caller must call close.
func newDisks(dir string, members int) (*disks, error) {
	device, err := deviceOf(dir)
	if err != nil {
		return nil, err
	}
	const controller = "/sys/fs/cgroup/blkio"
	if _, err := os.Stat(filepath.Join(controller, throttleFile)); err != nil {
		return nil, fmt.Errorf("slowing a disk down needs the controller blkio of cgroups v1, with CONFIG_BLK_DEV_THROTTLING: %w", err)
	}
	d := &disks{group: filepath.Join(controller, fmt.Sprintf("drm-campaign-%d", os.Getpid())), device: device}
	for i := range members {
		if err := os.MkdirAll(d.cgroupOf(i), 0o755); err != nil {
			return nil, fmt.Errorf("create a cgroup to slow a disk down: %w", err)
		}
	}
	return d, nil
}

func (d *disks) cgroupOf(member int) string { return filepath.Join(d.group, strconv.Itoa(member)) }

// limitWrites limits a member's process to the given writes per second. 0 lifts the limit.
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

// close removes the cgroups. Their processes must have exited.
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

// deviceOf returns major:minor of the whole disk that holds dir, because limits don't apply to partitions.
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
