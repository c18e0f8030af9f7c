//go:build unix && !linux

package node

import (
	"os"
	"path/filepath"
	"syscall"
)

// lockName acquires a host-wide lock on name, and reports whether it was free. The lock is a flock on a temporary file,
// which the kernel releases however the process exits. If the file can't be created, every name counts as free.
func lockName(name string) (release func(), free bool) {
	file, err := os.OpenFile(filepath.Join(os.TempDir(), name+".lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return func() {}, true
	}
	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = file.Close()
		return nil, false
	}
	return func() { _ = file.Close() }, true
}
