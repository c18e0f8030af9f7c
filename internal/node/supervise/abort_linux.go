package supervise

import (
	"os"
	"runtime/debug"

	"golang.org/x/sys/unix"
)

// abortOnCrash makes a crash of this process end it with SIGABRT instead of exitByRuntime. It first forbids core dumps,
// which would contain secrets. A resource limit wouldn't do that, because the kernel ignores it for a dump that goes to
// a program such as systemd-coredump. Children inherit neither setting. With GOTRACEBACK=crash it does nothing, because
// the user has asked for the signal and the dump.
//
// Workers don't abort: the runtime would first print all their goroutines, which delays the failover.
func abortOnCrash() {
	if os.Getenv("GOTRACEBACK") != "crash" && unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) == nil {
		debug.SetTraceback("crash")
	}
}
