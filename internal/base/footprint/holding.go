package footprint

import "time"

// Holding is all the memory that one feed holds for its sink. It is not safe for concurrent use.
type Holding struct {
	Budget       *Budget
	Sink, Server uint64 // hashes of their names

	budgeted, overdrawn int64      // in bytes
	taken               int64      // from each level
	levels              *[3]*level // nil until memory has been short for it
	isBlocked           bool
}

// Charge returns the bytes that h holds.
func (h *Holding) Charge() int64 { return h.budgeted + h.overdrawn }

// Fits reports whether h may hold the given bytes in all, without the overdraft. A buffer can't give memory back when
// quieter feeds need some later. So one with more than a sixteenth of the budget must leave half of it free.
func (h *Holding) Fits(charge int64, judgeSink func() SinkState) bool {
	growth := charge - h.budgeted
	if size := h.Budget.Size(); charge > size/16 {
		growth += size / 2
	}
	return charge == 0 || h.Budget.Covers(growth) || charge <= h.Budget.FindShare(judgeSink())
}

// FitsFirst is Fits for a feed that is about to read while it has nothing queued. If many do, and their sink is down,
// all their connections fill too. So such feeds have only an equal share, and leave the Budget's margin free unless
// their sink is seen to work.
func (h *Holding) FitsFirst(charge int64) bool {
	b := h.Budget
	if h.fitsBesideMargin(charge) || charge <= (b.FindFree()-b.findMargin())/max(b.users.Load(), 1) {
		return true
	}
	h.join()
	return h.levels[0].works.Load() && b.Covers(charge-h.budgeted)
}

// RecordAccepted says that the sink has accepted messages.
func (h *Holding) RecordAccepted() {
	if h.levels != nil {
		h.levels[0].works.Store(true)
	}
}

// join gives h its levels, unless it has them.
func (h *Holding) join() {
	if h.levels == nil {
		h.Budget.overdraft.mu.Lock()
		defer h.Budget.overdraft.mu.Unlock()
		h.levels = h.Budget.overdraft.join(h.Sink, h.Server)
	}
}

// fitsBesideMargin reports whether the budget covers the given charge, and its margin too.
func (h *Holding) fitsBesideMargin(charge int64) bool {
	return h.Budget.Covers(charge - h.budgeted + h.Budget.findMargin())
}

// IsShort reports whether the budget is used up, but for its margin.
func (b *Budget) IsShort() bool { return !b.Covers(b.findMargin()) }

// findMargin returns the margin, which comes only out of the loan.
func (b *Budget) findMargin() int64 { return min(b.margin.Load(), b.loan.Load()) }

// Set records that h holds the given bytes. It leaves the overdraft once the budget covers them.
func (h *Holding) Set(charge int64) {
	if h.taken == 0 {
		h.Budget.RecordUse(h.budgeted, charge)
		h.budgeted = charge
		return
	}
	h.Budget.overdraft.mu.Lock()
	defer h.Budget.overdraft.mu.Unlock()
	if h.fitsBesideMargin(charge) {
		h.split(charge, charge)
	} else {
		h.split(charge, h.budgeted)
	}
}

// SetBlocked says whether the sink fails or lags.
func (h *Holding) SetBlocked(isBlocked bool) {
	if isBlocked && !h.isBlocked && h.levels != nil {
		h.levels[0].works.Store(false)
	}
	if h.taken == 0 || isBlocked == h.isBlocked {
		h.isBlocked = isBlocked
		return
	}
	h.Budget.overdraft.mu.Lock()
	defer h.Budget.overdraft.mu.Unlock()
	h.count(-1)
	h.isBlocked = isBlocked
	h.count(1)
}

// Overdraw is Set with the growth on the overdraft, unless that is refused. acceptedAt is when the sink last accepted a
// message of this feed.
func (h *Holding) Overdraw(charge int64, acceptedAt time.Time) *Refusal {
	h.join()
	o := &h.Budget.overdraft
	o.mu.Lock()
	defer o.mu.Unlock()
	h.split(h.Charge(), h.Charge()) // feeds that wait must not keep each other waiting
	refusal := o.judge(h.levels, acceptedAt)
	if refusal == nil {
		h.split(charge, h.budgeted)
	}
	return refusal
}

// Repay moves the whole charge to the budget. It follows a Fits that lets a queue grow, so that the shares shrink.
func (h *Holding) Repay() {
	if h.taken > 0 {
		h.Budget.overdraft.mu.Lock()
		defer h.Budget.overdraft.mu.Unlock()
		h.split(h.Charge(), h.Charge())
	}
}

// Close gives everything back.
func (h *Holding) Close() {
	if h.Set(0); h.levels != nil {
		h.Budget.overdraft.mu.Lock()
		defer h.Budget.overdraft.mu.Unlock()
		h.Budget.overdraft.leave(h.levels)
		h.levels = nil
	}
}

// split sets the charge of h, of which the budget has at most the given part, and the overdraft the rest. The
// caller holds overdraft.mu, as for count.
func (h *Holding) split(charge, budgeted int64) {
	b, overdrawn := h.Budget, max(charge-budgeted, 0)
	b.RecordUse(h.budgeted, charge-overdrawn)
	if h.budgeted = charge - overdrawn; overdrawn == h.overdrawn {
		return
	}
	b.overdraft.used.Add(overdrawn - h.overdrawn)
	h.count(-1)
	h.overdrawn, h.taken = overdrawn, min(overdrawn*quarter/(b.measureReserve()/4)+min(overdrawn, 1), quarter)
	h.count(1)
	for _, l := range h.levels { // also after an admission, since there may be room for another
		select {
		case l.freed <- struct{}{}:
		default:
		}
	}
}

// count adds h to its levels, or subtracts it.
func (h *Holding) count(sign int) {
	growth := int64(sign) * h.taken
	for i, l := range h.levels {
		if growth = l.add(growth, i); h.isBlocked && h.taken > 0 {
			l.blocked += sign
		}
	}
}
