//go:build !linux

package drm

import (
	"crypto/x509"
	"log/slog"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// startSupervisor says why there is no supervisor: only Linux lets a process adopt what its children leave behind, so
// that leases can be given back when nothing is left.
func startSupervisor() (reason string) { return "only Linux has what it takes" }

func newLeaseReporter(lease.Config, []*x509.Certificate, *slog.Logger) func(cluster.Guarded) {
	return nil
}

func isSupervised() bool { return false }
