//go:build linux

package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/testing/fleet"
)

// cost is the CPU time of a turn, in seconds per unit of its load: of all of a contestant's processes, and of its
// stores alone. handshakes is the number of TLS connections per unit.
type cost struct{ total, stores, handshakes float64 }

// measureTurn runs load, and records its cost.
func (c *contestant) measureTurn(ctx context.Context, turn int, load turnLoad) error {
	if _, err := os.Stat("/proc/thread-self/children"); err != nil {
		return fmt.Errorf("list child processes, which needs a kernel with CONFIG_PROC_CHILDREN: %w", err)
	}
	own, stores, handshakes := sumCPUTime(c.pid), sumCPUTime(c.storePIDs...), c.hosts.handshakes.Load()
	units, err := load(ctx, c)
	if err != nil {
		return err
	}
	own, stores = sumCPUTime(c.pid)-own, sumCPUTime(c.storePIDs...)-stores
	c.costs[turn] = cost{total: (own + stores).Seconds() / units, stores: stores.Seconds() / units, handshakes: float64(c.hosts.handshakes.Load()-handshakes) / units}
	return nil
}

// sumCPUTime returns the user and system time of processes and their descendants, including those that have exited.
func sumCPUTime(pids ...int) (sum time.Duration) {
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			continue // the process has just exited
		}
		sum += fleet.CPUTime(pid) + sumCPUTime(listChildren(pid)...)
		for _, field := range bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])[13:15] { // cutime and cstime
			ticks, _ := strconv.Atoi(string(field))
			sum += time.Duration(ticks) * 10 * time.Millisecond
		}
	}
	return sum
}

func listChildren(pid int) (children []int) {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, list := range lists {
		text, _ := os.ReadFile(list) // the thread may have exited
		for field := range strings.FieldsSeq(string(text)) {
			child, _ := strconv.Atoi(field)
			children = append(children, child)
		}
	}
	return children
}
