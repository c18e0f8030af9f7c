package node

import "golang.org/x/sys/windows"

// lockName acquires a host-wide lock on name, and reports whether it was free. The lock is a named mutex, which the
// system releases however the process exits.
func lockName(name string) (release func(), free bool) {
	text, err := windows.UTF16PtrFromString(name)
	if err != nil {
		return func() {}, true
	}
	mutex, err := windows.CreateMutex(nil, false, text)
	if err != nil { // the mutex already exists
		if mutex != 0 {
			_ = windows.CloseHandle(mutex)
		}
		return nil, false
	}
	return func() { _ = windows.CloseHandle(mutex) }, true
}
