package polling

import (
	"cmp"
	"context"
	"time"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
)

// A response needs two things. Its feed must have room to keep it for as long as the sink takes. A large one also needs
// a turn, for the further memory that handling it takes for a moment. The timeout stands still during both waits.

// maxHostWait is how long a response that waits for memory keeps its slot of host_limit. That keeps the first polls of
// a host, whose size is unknown, from being fetched faster than they are handled.
const maxHostWait = 5 * time.Second

// sizeAfterOutage is the least that a poll asks for after a long wait. Its server may have gathered much more than it had
// last time, and the end of an outage would otherwise let all small polls make their requests at once.
const sizeAfterOutage = 1 << 20

// awaitMemory waits before a request until there is memory for a response like the last one, or for a large one if there
// was none. That memory is given back unless the response arrives soon, so that a slow server can have many requests open.
func (x *exchange) awaitMemory(ctx context.Context) error {
	if x.stream.Memory == nil {
		return nil
	}
	if err := x.stream.Memory.AwaitRoom(ctx, x.showWait); err != nil || x.isStreaming() {
		return err
	}
	feed, size := x.stream.Feed, cmp.Or(x.lastSize, footprint.LargeBody)
	if !feed.TryRoom(size, size) {
		x.yieldTurn()
		began := time.Now()
		err := feed.AwaitRoom(ctx, size, size)
		if size = max(size, sizeAfterOutage); err == nil && time.Since(began) > maxHostWait {
			feed.Hold(0)
			err = feed.AwaitRoom(ctx, size, size)
		}
		if err != nil {
			return err
		}
	}
	x.stopExpiry = times.CallAfter(footprint.MaxRequestWait, func() { feed.Hold(0) })
	return nil
}

// keepMemory keeps what awaitMemory has got from being given back.
func (x *exchange) keepMemory() {
	if x.stopExpiry != nil {
		x.stopExpiry()
		x.stopExpiry = nil
	}
}

// awaitDownload returns the callback of footprint.Reservation.Spool, for a body of at least known and at most most bytes.
func (x *exchange) awaitDownload(ctx context.Context, known, most int) func(int, bool) error {
	return func(length int, needsTurn bool) error {
		if err := x.awaitRoom(ctx, max(length, known), most); err != nil || !needsTurn {
			return err
		}
		return x.awaitTurn(ctx, most, false)
	}
}

// awaitRoom is pipeline.Feed.AwaitRoom for a response that has begun. It outlasts a stop, as in outlastsStop.
func (x *exchange) awaitRoom(ctx context.Context, size, most int) error {
	feed, before := x.stream.Feed, x.granted
	if x.granted = size; feed.TryRoom(size, most) {
		return nil
	}
	defer x.pause(ctx)()
	x.yieldTurn()
	x.lastSize = max(x.lastSize, size) // in case the request is repeated
	arrivesUnread := max(int(x.raw.Window), footprint.LargeBody)
	feed.Hold(min(before+arrivesUnread, size))
	if x.open == nil && most >= footprint.LargeBody { // a smaller body has been read
		x.watchResponse()
	}
	return feed.AwaitRoom(cmp.Or(x.open, x.claim.Held), size, most)
}

// watchResponse counts what has arrived of the response and was not read against the memory, until the request ends.
func (x *exchange) watchResponse() {
	open, cancel := context.WithCancelCause(x.claim.Held)
	x.open, x.cleanups = open, append(x.cleanups, x.stream.Feed.WatchResponse(x.raw, cancel), func() { cancel(nil) })
}

// yieldTurn gives up the turn of a poll that waits for room.
func (x *exchange) yieldTurn() {
	x.stream.Memory.Release()
	x.showWait(nil)
}

// awaitTurn waits for a turn. With outlastsStop, it waits until Claim.Held ends.
func (x *exchange) awaitTurn(ctx context.Context, size int, outlastsStop bool) error {
	defer x.pause(ctx)()
	if outlastsStop {
		ctx = x.claim.Held
	}
	return x.stream.Memory.Acquire(ctx, size, x.showWait)
}

// pause stops the timeout of ctx until resume is called, and gives up the slot of host_limit if that takes long.
func (x *exchange) pause(ctx context.Context) (resume func()) {
	resumeTimeout, release := limit.Pause(ctx), time.AfterFunc(maxHostWait, x.releaseHost)
	return func() {
		release.Stop()
		resumeTimeout()
	}
}

// outlastsStop reports whether a complete response is kept until Claim.Held ends, although the run has stopped. That of
// a feed is, because its server may not hand the same data out again.
func (x *exchange) outlastsStop() bool {
	return x.stream.Memory != nil && x.Events != nil && !x.resp.Streamed
}

func (x *exchange) showWait(reason error) {
	x.connector.Reporter.ShowTrying(control.StateWaiting, reason)
}
