//go:build unix && !linux

package node

import (
	"os"
	"path/filepath"
	"syscall"
)

// lockName takes a name that only one process of this machine can have, and that is free again when it is gone, however
// it ends: a locked file. Where there is no place for one, every name is free.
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
