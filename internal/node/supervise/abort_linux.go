package supervise

import (
	"os"
	"runtime/debug"

	"golang.org/x/sys/unix"
)

// abortOnCrash makes a crash of this process end it with SIGABRT instead of exitByRuntime. With GOTRACEBACK=crash it
// does nothing, because the user has asked for the signal and a core dump.
//
// A core dump would contain secrets, so it first limits them to one byte. The kernel takes that value to forbid even a
// dump to a program such as systemd-coredump, for which it ignores 0. Call it after the start of the worker, which
// would pass the limit on to users' commands.
//
// Workers don't abort: the runtime would first print all their goroutines, which delays the failover.
func abortOnCrash() {
	var limit unix.Rlimit
	if os.Getenv("GOTRACEBACK") == "crash" || unix.Getrlimit(unix.RLIMIT_CORE, &limit) != nil {
		return
	}
	if unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{Cur: min(1, limit.Max), Max: limit.Max}) == nil {
		debug.SetTraceback("crash")
	}
}
