//go:build linux && !e2e

package conservation

// Without the tag e2e no test starts a stage, so this file stands in for those that link the NATS server, which is slow
// to compile.

func startNATSSink(string) func(*stage) sink { return startPlainNATSSink }

func startPlainNATSSink(*stage) sink { panic("NATS needs the build tag e2e") }

func denyPublishing(*stage) { panic("NATS needs the build tag e2e") }
