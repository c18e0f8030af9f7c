package limit

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"
)

// maxBrakeWait limits a wait at a Brake, so that work still advances if the brake is never released, and finds out if
// etcd is down.
const maxBrakeWait = 10 * time.Second

// Brake holds back the starts of a node while its view of etcd is late, which puts its lease renewals at risk. The
// other limits bound one cause of delay each, but the delays of etcd, the CPU and the garbage collector add up. The
// zero value is released.
type Brake struct {
	released atomic.Pointer[chan struct{}] // closed on release; nil while the brake is released
	progress atomic.Int64                  // see Set
}

// WithBrake returns a child of ctx for all work of a node. That work shares a new Processor, and obeys b there and in
// RepeatIfLate.
func WithBrake(ctx context.Context, b *Brake) context.Context {
	cpu := FindCPU(ctx)
	if cpu == nil {
		cpu = NewCPU(nil)
	}
	p := &Processor{cores: runtime.GOMAXPROCS(0), brake: b, cpu: cpu}
	//nolint:forbidigo // it passes through cluster.Runner
	p.nodeCtx = context.WithValue(ctx, processorKey{}, p)
	return p.nodeCtx
}

// NodeContext returns the context for work that resources share, given that of any of their runs. It has the node's
// limits, and never ends. Unlike context.WithoutCancel, it has nothing of that run, whose fence would stop the work for
// all the others.
func NodeContext(run context.Context) context.Context {
	if p := FindProcessor(run); p.nodeCtx != nil {
		return context.WithoutCancel(p.nodeCtx)
	}
	return context.Background()
}

// Set applies or releases the brake. progress is any number that changes when the view advances, which tells a slow
// etcd from one that is down. Only one goroutine may call Set.
func (b *Brake) Set(applied bool, progress int64) {
	b.progress.Store(progress)
	switch released := b.released.Load(); {
	case applied && released == nil:
		next := make(chan struct{})
		b.released.Store(&next)
	case !applied && released != nil:
		b.released.Store(nil)
		close(*released)
	}
}

func (b *Brake) isApplied() bool { return b.released.Load() != nil }

// await waits while the brake is applied. It returns early when ctx ends, and after maxBrakeWait unless the CPU is
// overloaded.
func (b *Brake) await(ctx context.Context) {
	released := b.released.Load()
	if released == nil {
		return
	}
	cpu := FindCPU(ctx)
	defer cpu.turnstile.pass(ctx, true) // thousands are released together
	for {
		select {
		case <-*released:
		case <-ctx.Done():
		case <-time.After(maxBrakeWait):
			if cpu.IsOverloaded() {
				continue
			}
		}
		return
	}
}
