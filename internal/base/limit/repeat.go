package limit

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

// maxRepeats is how often RepeatIfLate repeats a request, and maxRepeatPause limits its pauses.
const maxRepeats, maxRepeatPause = 3, 16 * time.Second

// RepeatIfLate calls request, and again after a growing pause if it has timed out. It is for the requests to etcd with
// which a resource starts, logs in or cleans up: while etcd or the node is overloaded, their timeout is no fault of the
// resource. Each call first waits at the Brake of ctx.
//
// After maxRepeats repetitions, about a minute if etcd is down, it returns the error. The count starts again if the
// Brake shows that etcd is slow for the whole node, and yet responds.
func RepeatIfLate(ctx context.Context, request func() error) error {
	brake := FindProcessor(ctx).brake
	progress := brake.progress.Load()
	for repeats, pause := 0, time.Second; ; repeats, pause = repeats+1, min(2*pause, maxRepeatPause) {
		brake.await(ctx)
		err := request()
		if now := brake.progress.Load(); now != progress && brake.isApplied() {
			progress, repeats = now, 0
		}
		if !errors.Is(err, context.DeadlineExceeded) || repeats == maxRepeats || times.Sleep(ctx, pause/2+rand.N(pause/2)) != nil {
			return err
		}
	}
}
