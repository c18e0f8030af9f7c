package limit

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

// maxRepeats is how often RepeatIfLate repeats a request.
const maxRepeats = 3

// RepeatIfLate calls request, and again after a growing pause if it has timed out. It is for the requests to etcd with
// which a resource starts: while etcd or the node is overloaded, their timeout is no fault of the resource. After three
// repetitions, about half a minute with the default request timeout, it returns the error.
func RepeatIfLate(ctx context.Context, request func() error) error {
	for repeats := range maxRepeats {
		pause := time.Second << repeats
		if err := request(); !errors.Is(err, context.DeadlineExceeded) || times.Sleep(ctx, pause/2+rand.N(pause/2)) != nil {
			return err
		}
	}
	return request()
}
