//go:build !linux

package drm

import (
	"crypto/x509"
	"log/slog"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// startSupervisor returns the reason why there is no supervisor. Only Linux lets a process adopt orphaned descendants,
// which the supervisor needs to end the worker's term only after all of them have exited.
func startSupervisor() (reason string) { return "the supervisor needs Linux" }

func newLeaseReporter(lease.Config, []*x509.Certificate, *slog.Logger) func(cluster.LeaseReport) {
	return nil
}

func isSupervised() bool { return false }
