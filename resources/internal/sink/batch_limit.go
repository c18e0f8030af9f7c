package sink

// A batchLimit doubles after minPatience full batches. Each time that fails at once, it waits patienceFactor times as
// long, up to maxPatience. A receiver that takes 250 messages thus gets 500 after 2, 8, 32 and then every 128 batches.
const minPatience, patienceFactor, maxPatience = 2, 4, 128

// batchLimit is the number of messages that a sink sends in one attempt. It halves after a failure that the size may
// have caused, and grows back to batch.max after successes.
type batchLimit struct {
	size, most int
	successes  int  // of batches of this size, in a row
	patience   int  // successes after which the size doubles
	untested   bool // the size has doubled, and no batch of that size has been accepted yet
}

func newBatchLimit(most int) batchLimit { return batchLimit{size: most, most: most} }

// recordFailure halves the limit after a batch of n messages has failed, to an even size or to least.
func (l *batchLimit) recordFailure(n, least int) {
	switch {
	case n <= least: // the size was not the cause
		l.patience = 0
		return
	case l.untested:
		l.patience = min(max(l.patience, minPatience)*patienceFactor, maxPatience)
	default:
		l.patience = minPatience
	}
	l.size, l.successes, l.untested = (n+3)/4*2, 0, false
	if n == 2 {
		l.size = 1
	}
}

// recordSuccess counts a batch of n messages that was not too large, and doubles the limit when that is due.
func (l *batchLimit) recordSuccess(n int) {
	if n < l.size {
		return
	}
	if l.untested {
		l.patience, l.untested = 0, false
	}
	l.successes++
	if l.successes >= l.patience && l.size < l.most {
		l.size, l.successes, l.untested = min(2*l.size, l.most), 0, true
	}
}
