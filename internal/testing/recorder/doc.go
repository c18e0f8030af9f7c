//go:build linux

// Package recorder is a websocket server that plays a third-party service and records every connection. The integration
// tests and the benchmark judge drm by this record, not by what the nodes report.
//
// A connection counts as open while it is open in the kernel. The kernel closes the connections of a killed process
// before its death can be observed, whereas a frozen process keeps them. When a second connection for a resource
// arrives, the recorder therefore queries the state of the first socket. Its reader goroutine may not have run yet,
// which would make a clean hand-off look like an overlap.
//
// The recorder also enforces fencing tokens: it refuses a dial whose epoch is below the highest that it has seen for
// the resource.
package recorder
