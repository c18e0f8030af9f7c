package sink

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/pacing"
)

// A rejection, such as the status 400, says that a message is bad or that the sink is: a proxy that lacks a client
// certificate answers 400 to everything. Only another message can tell which it is. So a rejected message waits, and
// later messages are sent as probes:
//
//	1 rejected, 2 accepted, 1 rejected again ─▶ 1 is bad; it is dropped, and the sink gets a gap
//	1 rejected, 2 rejected, … delay … 1 accepted ─▶ the sink was broken; 2 is sent again, and nothing is lost
//
// The gap for 1 therefore arrives after 2, but has the sequence number of 1.
//
// An accepted gap doesn't show that the sink works, because a receiver may ignore that type of message. With on_error
// drop or dead_letter, and with a Receive callback, a rejection is final, and no message waits. If the sink also
// rejects the gap for a dropped message, that gap waits and is sent again, except to a callback.

const (
	// firstProbes is how many rejected messages may wait before the first delay. The number doubles with each delay, up
	// to maxProbes. A run of 100 bad messages is passed after three delays, and a run of 256 blocks the feed.
	firstProbes, maxProbes = 16, 256
	// No more probes are sent once the rejected messages take probeBytesFactor times buffer.max_bytes, or maxProbeBytes
	// if that is not set. The factor keeps a few messages that are too large for the sink from blocking the feed.
	probeBytesFactor, maxProbeBytes = 4, 16 << 20
)

// suspects holds the messages that the sink has rejected since it last accepted one.
type suspects struct {
	rejected []Message        // in order
	resend   []Message        // rejected earlier, and due again because the sink works; they follow rejected
	places   map[uint64]place // of both, by Message.Seq
	reason   error            // the sink's last answer

	backoff pacing.Backoff
	retryAt time.Time // the end of the current delay; zero if none has begun
}

// place records where a rejected message belongs in the feed.
type place struct {
	firstSeq uint64    // the first sequence number that it stands for; below its own for a gap
	since    time.Time // see element.findStart
}

// offerMessages sends messages that follow d.rejected, and judges the rejected ones as far as the result allows.
func (d *delivery) offerMessages(ctx context.Context, messages []Message) error {
	giveUpFrom := time.Now()
	if !d.Sink.keepsRejected() { // a gap that is owed goes first, and shares retry.give_up with the messages
		if err := d.sendOwedGaps(ctx, giveUpFrom, false); err != nil {
			return err
		}
	}
	rejected, err := d.sendMessages(ctx, messages, giveUpFrom)
	if err != nil || len(rejected)+len(d.rejected) == 0 {
		return err
	}
	d.recordPlaces(rejected)
	for _, m := range rejected {
		// A receiver may reject all gaps, and those of a quiet feed must not use up the room for probes.
		if last := len(d.rejected) - 1; last >= 0 && isGap(m) && isGap(d.rejected[last]) {
			d.rejected[last] = d.replaceWithGap([]Message{d.rejected[last], m})
		} else {
			d.rejected = append(d.rejected, m)
		}
	}
	accepted := findLastAccepted(messages, rejected)
	if !d.Sink.keepsRejected() {
		return d.abandonMessages(ctx, d.rejected, accepted > 0)
	}
	judged, _ := slices.BinarySearchFunc(d.rejected, accepted, compareSeq)
	var bad []Message
	for batch := range slices.Chunk(d.rejected[:judged], d.Sink.spec.Batch.Max) {
		again, err := d.sendMessages(ctx, batch, time.Now()) // the sink may have been repaired since their last attempt
		if err != nil {
			return err
		}
		bad = append(bad, again...)
	}
	if countData(bad) < countData(d.rejected[:judged]) {
		d.owner.Overtaken()
	}
	undecided := d.rejected[judged:]
	if err := d.abandonMessages(ctx, bad, true); err != nil {
		return err
	}
	d.rejected = undecided
	return nil
}

func compareSeq(m Message, seq uint64) int { return cmp.Compare(m.Seq, seq) }

// findLastAccepted returns the sequence number of the last of messages that is neither rejected nor a gap, or 0.
func findLastAccepted(messages, rejected []Message) uint64 {
	for _, m := range slices.Backward(messages) {
		if _, found := slices.BinarySearchFunc(rejected, m.Seq, compareSeq); !found && !isGap(m) {
			return m.Seq
		}
	}
	return 0
}

// recordPlaces adds those of the rejected messages that come from d.batch to d.places.
func (d *delivery) recordPlaces(rejected []Message) {
	if d.places == nil {
		d.places, d.backoff = map[uint64]place{}, d.Sink.spec.backoff()
	}
	for i := range d.batch {
		e := &d.batch[i]
		if _, found := slices.BinarySearchFunc(rejected, e.seq, compareSeq); !found {
			continue
		}
		p := place{firstSeq: e.seq, since: e.findStart()}
		if e.gap != nil {
			p.firstSeq -= e.gap.seqCount - 1
		}
		d.places[e.seq] = p
	}
}

// replaceWithGap returns one gap that covers rejected messages and gaps, under the last of their numbers, and gives it
// their place.
func (d *delivery) replaceWithGap(messages []Message) Message {
	last, firstSeq := messages[len(messages)-1], d.places[messages[0].Seq].firstSeq
	covering := gap{From: last.Time}
	for _, m := range messages {
		next := Gap{From: d.places[m.Seq].since, To: m.Time, Reason: fmt.Sprintf("the sink did not accept message %s: %v", m.ID, d.reason)}
		if isGap(m) {
			next = parseGap(m)
		}
		covering.merge(&gap{Gap: next})
		delete(d.places, m.Seq)
	}
	m := d.owner.Origin()
	d.Sink.fillGapMessage(&m, covering.toReport(), last.Seq)
	d.places[m.Seq] = place{firstSeq: firstSeq, since: covering.From}
	return m
}

// abandonMessages counts messages as lost, and sends a gap in place of each unbroken run of them. sinkWorks means that
// the sink has just accepted another message. If not, the gaps get a single attempt.
func (d *delivery) abandonMessages(ctx context.Context, messages []Message, sinkWorks bool) error {
	var owed []Message
	lost := 0
	for len(messages) > 0 {
		run, lostBefore := messages[:d.countAdjacent(messages)], lost
		for _, m := range run {
			if !isGap(m) {
				d.owner.Lost(m.Seq, m.Seq)
				lost++
			}
		}
		if covering := d.replaceWithGap(run); lost == lostBefore || d.owner.Missed(parseGap(covering)) {
			owed = append(owed, covering)
		}
		messages = messages[len(run):]
	}
	if lost > 0 {
		d.Sink.countAbandoned(d.owner.Origin(), lost)
		d.owner.Abandoned(lost, d.reason)
	}
	var giveUpFrom time.Time
	if d.rejected = owed; sinkWorks {
		giveUpFrom = time.Now()
	}
	return d.sendOwedGaps(ctx, giveUpFrom, sinkWorks)
}

// countAdjacent returns how many leading rejected messages have nothing between them in the feed.
func (d *delivery) countAdjacent(messages []Message) int {
	n := 1
	for n < len(messages) && d.places[messages[n].Seq].firstSeq == messages[n-1].Seq+1 {
		n++
	}
	return n
}

// sendOwedGaps sends d.rejected, which must have only gaps. Those that the sink doesn't accept stay there for a retry.
// They are discarded if sinkWorks is set or the sink is a callback, because that sink works and just wants no gaps.
// giveUpFrom is as in sendMessages.
func (d *delivery) sendOwedGaps(ctx context.Context, giveUpFrom time.Time, sinkWorks bool) error {
	for batch := range slices.Chunk(d.rejected, d.Sink.spec.Batch.Max) {
		failed, err := d.sendMessages(ctx, batch, giveUpFrom)
		if err != nil || len(failed) > 0 && !sinkWorks && !d.Sink.callsProgram() {
			return err
		}
		d.rejected = d.rejected[len(batch):]
	}
	return nil
}

// hasProbeRoom reports whether another message may be sent while the rejected ones wait.
func (d *delivery) hasProbeRoom() bool {
	size, limit := 0, maxProbeBytes
	if d.spec != nil && d.spec.MaxBytes > 0 {
		limit = probeBytesFactor * int(d.spec.MaxBytes)
	}
	for _, m := range d.rejected {
		size += len(m.Data)
	}
	allowed := min(firstProbes<<min(d.backoff.Failures, 8), maxProbes)
	return len(d.rejected) == 1 || len(d.rejected) < allowed && size < limit && d.canAffordSuspects()
}

// canProbe reports whether a queued message can be sent to judge the rejected ones.
func (d *delivery) canProbe() bool {
	d.mu.Lock()
	queued := len(d.queue) > 0
	d.mu.Unlock()
	return queued && d.hasProbeRoom()
}

// retryRejected waits for the end of the delay or for a probe, and sends rejected messages again. The first of them
// always goes first, which keeps the order when the sink has been repaired. After a full delay the second and one
// further message follow, in case the sink has been repaired and the first is bad.
func (d *delivery) retryRejected(ctx context.Context) error {
	expired, err := d.awaitRetry(ctx)
	if err != nil {
		return err
	}
	if !d.Sink.keepsRejected() {
		return d.sendOwedGaps(ctx, time.Time{}, false)
	}
	all, picks := d.rejected, []int{0}
	if expired && len(all) > 1 {
		picks = append(picks, 1)
	}
	if expired && len(all) > 2 {
		picks = append(picks, 2+d.backoff.Failures%(len(all)-2))
	}
	for _, i := range picks {
		d.rejected, d.resend = all[:i:i], all[i:]
		if err := d.resendMessages(ctx, 1); err != nil || len(d.rejected) <= i {
			return err
		}
		d.rejected, d.resend = all, nil
	}
	return nil
}

// resendMessages sends the first n messages of d.resend.
func (d *delivery) resendMessages(ctx context.Context, n int) error {
	err := d.offerMessages(ctx, d.resend[:n])
	if err == nil {
		d.resend = d.resend[n:]
	}
	return err
}

// awaitRetry shows that rejected messages are waiting, and blocks until the delay has expired or a probe is queued. It
// returns an error if ctx ends, or if the Buffer is closed and no probe can follow.
func (d *delivery) awaitRetry(ctx context.Context) (expired bool, err error) {
	room, arrived := d.hasProbeRoom(), make(chan struct{})
	d.mu.Lock()
	d.setRejectionError(d.explainRejection())
	switch {
	case room && len(d.queue) > 0:
		close(arrived)
	case d.closed:
		d.mu.Unlock()
		return false, errClosed
	case room:
		wakeWaiters(&d.flushed)
		fallthrough
	default:
		d.arrived, d.wantsMore = arrived, room
	}
	d.mu.Unlock()
	if d.retryAt.IsZero() {
		backoff := d.backoff // Failures counts only the delays that have expired
		d.retryAt = time.Now().Add(backoff.Next(0))
	}
	if expired = d.Sink.awaitRetry(ctx, time.Until(d.retryAt), arrived); expired {
		d.retryAt = time.Time{}
		d.backoff.Failures++
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.arrived, d.wantsMore = nil, false
	return expired, fence.Cause(ctx)
}

// explainRejection returns the error that the status shows while rejected messages wait.
func (d *delivery) explainRejection() error {
	if !slices.ContainsFunc(d.rejected, func(m Message) bool { return !isGap(m) }) {
		return fmt.Errorf("the sink does not accept a gap event: %w; repair the receiver, or set emit_gaps to false", d.reason)
	}
	return fmt.Errorf("the sink rejects every message: %w; they wait until it accepts one: correct the sink or transform, "+
		"or set sink.on_error to dead_letter or drop", d.reason)
}

// findSettled returns the sequence number up to which all messages are delivered, or abandoned and covered by a gap that
// the sink has.
func (d *delivery) findSettled() uint64 {
	switch {
	case len(d.rejected) > 0:
		return d.places[d.rejected[0].Seq].firstSeq - 1
	case len(d.resend) > 0:
		return d.places[d.resend[0].Seq].firstSeq - 1
	}
	return d.seq
}

// clearSuspects resets the backoff and the status once no rejected message is left.
func (d *delivery) clearSuspects() {
	if d.places == nil || len(d.rejected)+len(d.resend) > 0 {
		return
	}
	d.suspects = suspects{}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.setRejectionError(nil)
}
