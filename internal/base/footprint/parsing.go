package footprint

import (
	"context"
	"sync"
	"time"
)

const (
	// LargeMessage is the size from which a message needs a turn to be parsed.
	LargeMessage = 8 << 10
	// parsedFactor is the usual ratio of a parsed and split message to its text.
	parsedFactor = 20
)

// processMessages has the turns of messages. In those of the responses, they would wait for downloads. Beyond their part,
// they may take half of what the buffers leave free, so that a feed waits for slow ones only while memory is short.
var processMessages = Bodies{measureBudget: func() int {
	return int(max(process.memory.Load()/parsingDivisor, (process.buffers.Size()-process.buffers.Used())/2))
}}

// AwaitParsing waits until a message of the given size may be parsed, or until ctx ends. The caller must call end before
// it waits for anything, and by then have dropped what it has parsed. end may be called repeatedly.
func AwaitParsing(ctx context.Context, size int) (end func()) {
	if size < LargeMessage {
		return func() {}
	}
	r := &Reservation{Bodies: &processMessages}
	// Two of the largest messages leave a fifth of the budget to small ones, which overtake the rest.
	_ = r.Acquire(ctx, min(size*parsedFactor, r.Bodies.budget()/5*2), func(error) {}) // the message is delivered anyway
	// A slow expression must not keep the messages of others waiting.
	expiry := time.AfterFunc(maxPatience, r.leave)
	return sync.OnceFunc(func() {
		expiry.Stop()
		r.leave()
	})
}
