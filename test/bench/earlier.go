//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/drm-cluster/drm/test/fleet"
)

// buildEarlier builds the drm of a commit below a directory.
func buildEarlier(commit, below string) (program string, err error) {
	dir, err := os.MkdirTemp(below, "earlier")
	if err != nil {
		return "", fmt.Errorf("prepare: %w", err)
	}
	return fleet.BuildOf(commit, dir)
}

// hasConnectionField reports whether a build accepts "connection" in a webhook's spec. A build without the field always
// reuses connections.
func hasConnectionField(ctx context.Context, program string) bool {
	validate := exec.CommandContext(ctx, program, "validate", "--kind", "webhook", "-")
	validate.Stdin = strings.NewReader(`{"url": "https://example.com/", "topics": ["t"], "connection": "reuse"}`)
	return validate.Run() == nil
}

// compare measures a part, right after the earlier build if there is one. Nodes inside this process are always of this
// build, and an earlier build that lacks the part's subcommand is skipped.
func (b *bench) compare(ctx context.Context, p part, n int) ([]row, error) {
	if b.earlier == "" || p.inside != nil || p.command != "" && exec.CommandContext(ctx, b.earlier, p.command, "--help").Run() != nil {
		return b.measure(ctx, p, n)
	}
	own := b.program
	b.program = b.earlier
	before, err := b.measure(ctx, p, n)
	b.program = own
	if err != nil {
		return nil, fmt.Errorf("of %s: %w", b.beside, err)
	}
	rows, err := b.measure(ctx, p, n)
	for i := range min(len(rows), len(before)) {
		rows[i].Earlier = &before[i].Value
	}
	return rows, err
}
