// Package integration tests drm end to end. Real "drm run" processes on a real etcd hold real websocket connections,
// and are killed, frozen, cut off and restarted. The evidence comes from the server at the other end, package recorder.
//
// Every test also checks the common invariants: no resource has two connections, each new connection of a resource has
// a higher epoch, all resources are held again within a timeout, and no process is left behind. Downtime is only
// logged; test/bench measures it.
//
// The recorder was validated against deliberately broken builds. If the claim is handed off while the runner still
// runs, and connections take 30 ms to close, TestLeave, TestRollingRestart, TestCordon and TestJoin fail with 15 to 199
// overlaps. They pass with the same slow connections and a correct build. (If connections close immediately, only the
// simulation in package cluster detects that bug.) If the supervisor ends a frozen worker's term without killing
// it, TestPausedWorker fails with one overlap per resource.
package integration
