package resources

import "github.com/drm-cluster/drm/internal/footprint"

// Apart runs f on a goroutine of its own and waits for it. A goroutine keeps the largest stack that it ever needed (the
// runtime halves one only while three quarters of it are unused). So what thousands of idle goroutines rarely do, and
// what needs much stack, is better done on stacks that go away. A panic of f becomes one of the caller, who may be
// guarded against it.
func Apart(f func()) {
	var aside footprint.Aside
	aside.Set(f)
	aside.Call()
}
