package lease

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
)

// hedge sends an idempotent request as a hedged request, and returns the first success or non-retryable error. It
// starts with the preferred member. If that member fails or has not responded after delay, the next member is tried
// too, round robin, until ctx ends or the request timeout expires. A member that has not responded is tried again only
// once its connection is replaced. op names the request for Config.Observe.
func hedge[T any](ctx context.Context, s *Store, op string, delay time.Duration, call func(context.Context, *member) (T, error)) (value T, err error) {
	began := time.Now()
	defer func() { s.cfg.Observe(op, time.Since(began), err) }()
	type result struct {
		from  *member
		over  *connection
		value T
		err   error
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()

	results := make(chan result)
	busy := map[*connection]bool{}
	next, err := s.firstMember(ctx)
	if err != nil {
		return value, err
	}
	attempts := 0
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
			if m, conn := next, next.requests.current(); !busy[conn] {
				busy[conn] = true
				attempts++
				running.Go(func() {
					v, err := call(ctx, m)
					select {
					case results <- result{m, conn, v, err}:
					case <-ctx.Done():
					}
				})
			}
			next = s.nextMember(next)
			timer.Reset(delay)
		case a := <-results:
			busy[a.over] = false
			if a.err == nil {
				s.preferred.Store(a.from)
			}
			if a.err == nil || !isRetryable(a.err) {
				return a.value, a.err
			}
			if ctx.Err() == nil {
				err = a.err
			}
			timer.Reset(memberRetryDelay(attempts, len(s.currentMembers())))
		case <-ctx.Done():
			return value, contextError(ctx, err)
		}
	}
}

// memberRetryDelay returns the delay between a failed attempt and the next member's: zero until all members have been
// tried, then 50 to 150 ms.
func memberRetryDelay(attempts, members int) time.Duration {
	if attempts%members != 0 {
		return 0
	}
	return 50*time.Millisecond + rand.N(100*time.Millisecond)
}

// contextError returns the error of a request whose context has ended. last is the latest error of a member, if any.
func contextError(ctx context.Context, last error) error {
	if last == nil || errors.Is(last, context.Cause(ctx)) {
		return context.Cause(ctx)
	}
	cause := context.Cause(ctx)
	if errors.Is(cause, context.DeadlineExceeded) && (errors.Is(last, errNotSent) || codeOf(last) == codes.Unavailable) {
		return &shortError{shorten(last).Error(), []error{cause, last}} // the timeout is only a consequence
	}
	return fmt.Errorf("%w; last error: %w", cause, shorten(last))
}
