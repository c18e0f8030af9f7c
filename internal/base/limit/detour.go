package limit

import "context"

type lenderKey struct{}

// WithLender returns a child of ctx for work that holds a slot at its server. BeginDetour calls lend, which releases
// that slot, and returns a function that waits for another.
func WithLender(ctx context.Context, lend func() (reclaim func())) context.Context {
	//nolint:forbidigo // it belongs to one request, and passes through its login
	return context.WithValue(ctx, lenderKey{}, lend)
}

// BeginDetour says that the work of ctx turns to another server until end is called, as when a request needs a login.
// That server may hang, so the work must keep nobody waiting at its own: its Turn loses its place, and its slot is
// lent.
func BeginDetour(ctx context.Context) (end func()) {
	if t := findTimeout(ctx).findTurn(); t != nil {
		t.window.mu.Lock()
		if !t.ended.Load() {
			t.losePlace()
		}
		t.window.mu.Unlock()
	}
	lend, ok := ctx.Value(lenderKey{}).(func() func())
	if !ok {
		return func() {}
	}
	reclaim := lend()
	return func() {
		defer Pause(ctx)()
		reclaim()
	}
}
