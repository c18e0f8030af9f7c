package footprint

// The parts of a process's memory (limit.go), as divisors of it. A part with a reserve has as much again; see Budget.
// Together they take 53%, which leaves 47% for connections and garbage.
const (
	// 25% with the reserve, and 12.5% for the overdraft: all that feeds hold for their sinks, which includes the next part,
	// and the events that webhooks read ahead.
	bufferDivisor     = 8
	responseDivisor   = 16 // large responses that wait for a turn
	requestDivisor    = 32 // 6.25% with the reserve: the requests of webhooks
	eventCacheDivisor = 16 // 6.25%
	parsingDivisor    = 32 // 3.125%: large messages, while they are parsed

	// Of the 47%, the idle connections of polls get 3.125%. One with TLS takes up to idleConnSize.
	idleConnDivisor, idleConnSize = 32, 64 << 10

	// The sockets of feeds come off the memory itself; see account. Socket limits them in steps of 12.5%.
	socketDivisor = 8

	// The buffers also get what nothing else uses, until live data takes this much. Above it, collections would follow
	// each other without a pause. With 460 MiB and 20 MiB of other data, they get 233 MiB with the reserve, not 115.
	ceilingPercent = 55
	// A program's collector may not know the limit, and then lets the heap grow to twice the live data.
	unawareCeilingPercent = 35

	// More than this gains nothing, because events can be read again.
	maxReadAhead, maxEventCache = 16 << 20, 64 << 20
)

// NewReservation returns the Reservation of one poll or source.
func NewReservation() Reservation {
	return Reservation{Bodies: &processBodies, Spare: process.readMemory() / responseDivisor}
}

// NewWebhookBudgets returns the budgets against which the queues and the requests of a node's webhooks count.
func NewWebhookBudgets() (queues []*Budget, requests *Budget) {
	measurePart := func() int64 { return process.memory.Load() / requestDivisor }
	readAhead := &Budget{measureReserve: func() int64 { return min(measurePart(), maxReadAhead) }}
	return []*Budget{ProcessBudget(), readAhead}, &Budget{measureReserve: measurePart}
}

// EventCacheSize returns the bytes of a node's cache of events.
func EventCacheSize() int64 { return min(process.readMemory()/eventCacheDivisor, maxEventCache) }

// MaxIdleConns returns the number of connections that the polls of a node may keep between requests: 512 for 1 GiB.
func MaxIdleConns() int { return int(process.readMemory() / idleConnDivisor / idleConnSize) }

// ProcessBudget returns the Budget of all buffers of this process.
func ProcessBudget() *Budget {
	process.readMemory()
	return &process.buffers
}
