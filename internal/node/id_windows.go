package node

import "golang.org/x/sys/windows"

// lockName takes a name that only one process of this machine can have, and that is free again when it is gone, however
// it ends: a mutex of the system's.
func lockName(name string) (release func(), free bool) {
	text, err := windows.UTF16PtrFromString(name)
	if err != nil {
		return func() {}, true
	}
	mutex, err := windows.CreateMutex(nil, false, text)
	if err != nil { // it exists already
		if mutex != 0 {
			_ = windows.CloseHandle(mutex)
		}
		return nil, false
	}
	return func() { _ = windows.CloseHandle(mutex) }, true
}
