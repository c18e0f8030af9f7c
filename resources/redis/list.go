package redis

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// listReader consumes a list that other programs fill.
//
//	list ──BLMOVE──▶ processing: a list of this resource alone ──▶ sink ──▶ removed
//
// Elements are always delivered from the processing list, whether they were moved there by this run, by a holder that
// crashed, or by the server completing that holder's BLMOVE. They are removed after the sink has accepted them, in a
// transaction that fails if the processing list has changed since it was read. So a holder that resumes after losing
// its claim cannot remove elements that its successor has yet to deliver.
type listReader struct {
	*feed
	conn                  *ownConn
	key, processing, from string
	avgSize               int       // average bytes per element in the last batch; 0 if unknown
	emptyAt               time.Time // when both lists last had nothing new; zero if they never had
	// queued holds the first elements of the processing list, which the pipeline has. They outlast one batch only while
	// the sink rejects them, or an expression has failed on them.
	queued      []queuedElement
	queuedBytes int
	unwatched   int // the first elements of queued, which were read before the current WATCH

	keepsExcluded bool // the server has refused removeExcluded
}

// maxQueued limits listReader.queued, as does four times buffer.max_bytes. A longer run of bad elements blocks the list.
const maxQueued = 10_000

// queuedElement is an element and the positions of its items and gaps in the pipeline.
type queuedElement struct {
	data []byte // nil if it is too long
	positionRange
}

// runList delivers the elements of the list until the run ends. It then returns undelivered elements to the source
// list.
func (f *feed) runList() error {
	writeCtx, cancel := f.shutdownContext()
	defer cancel()
	f.out.ShowTrying(control.StateConnecting, nil)
	list := f.spec.List
	r := &listReader{
		feed: f, key: list.Key, from: strings.ToUpper(list.From),
		processing: cmp.Or(list.Processing, processingKey(list.Key, f.claim.Key.ID)),
	}
	return f.keepConnected(writeCtx, func(c *ownConn) error {
		r.conn = c
		err := r.run()
		if f.ctx.Err() != nil {
			err = r.requeue()
		}
		return err
	})
}

// processingKey returns the default name of the processing list for a list key and a resource ID. Both keys hash to the
// same cluster slot.
func processingKey(key, id string) string {
	if _, rest, open := strings.Cut(key, "{"); !open || strings.IndexByte(rest, '}') < 1 {
		key = "{" + key + "}"
	}
	return key + ":drm:" + id
}

// run delivers elements until the run ends or the connection fails.
func (r *listReader) run() error {
	for r.ctx.Err() == nil && r.awaitRoom() == nil {
		if !r.hasSettled() && (len(r.queued) >= maxQueued || r.queuedBytes >= 4*r.spec.maxRead()) {
			if err := r.removeExcluded(); err != nil {
				return fmt.Errorf("remove excluded elements: %w", err)
			}
			_ = fence.Wait(r.ctx, pollInterval) // the loop checks the context
			continue
		}
		if err := r.fillProcessing(); err != nil {
			return fmt.Errorf("move elements to the processing list: %w", err)
		}
		elements, err := r.readProcessing()
		if err != nil {
			return fmt.Errorf("read the processing list: %w", err)
		}
		r.queueElements(elements)
		r.out.Hold(0)
		if err := r.out.Flush(); err != nil {
			return err
		}
		if err := r.removeSettled(); err != nil {
			return err
		}
		r.out.Hold(0)
		r.out.Linger(len(elements))
	}
	return fence.Cause(r.ctx)
}

// pollInterval is how often a list is checked while BLMOVE can't be used.
const pollInterval = 250 * time.Millisecond

// fillProcessing tops up the processing list from the source list. If both are empty, it blocks for up to list.block.
func (r *listReader) fillProcessing() error {
	asked := time.Now()
	lengths, err := redis.Ints(r.doAll([]any{"LLEN", r.processing}, []any{"LLEN", r.key}))
	if err != nil {
		return err
	}
	r.reportConnected(r.conn)
	if lengths[0] < len(r.queued) { // another client has removed elements
		r.forgetQueued(len(r.queued))
	}
	taken, available := lengths[0]-len(r.queued), lengths[1]
	if taken+available == 0 {
		r.emptyAt = asked
		if len(r.queued) > 0 { // a blocked connection could neither remove them when they are settled, nor requeue them
			return fence.Wait(r.ctx, pollInterval)
		}
		defer context.AfterFunc(r.ctx, func() { _ = r.conn.Close() })()
		_, err := r.conn.do("BLMOVE", r.key, r.processing, r.from, "RIGHT", time.Duration(r.spec.List.Block).Seconds())
		if isOutOfMemory(err) {
			return fence.Wait(r.ctx, pollInterval)
		}
		return err
	}
	m := listMove{count: min(available, r.batchSize()-taken), from: r.key, fromEnd: r.from, to: r.processing, toEnd: "RIGHT"}
	if _, err = r.doAll(m.commands()...); !isOutOfMemory(err) {
		return err
	}
	if err = r.moveByScript(m); !errors.Is(err, errFull) {
		return err
	}
	if older, err := r.readProcessing(); err != nil || len(older) > 0 {
		return err // elements in processing come first
	}
	if len(r.queued) > 0 {
		return fence.Wait(r.ctx, pollInterval)
	}
	return r.deliverInPlace()
}

// batchSize returns how many elements the processing list should hold.
func (r *listReader) batchSize() int { return r.spec.batchSize(r.spec.List.Count, r.avgSize) }

// readProcessing watches the processing list and returns its next elements after r.queued. An oversized element is
// returned only on its own.
func (r *listReader) readProcessing() (elements [][]byte, err error) {
	r.unwatched = len(r.queued)
	last := r.unwatched + r.batchSize() - 1
	replies, err := r.doAll([]any{"UNWATCH"}, []any{"WATCH", r.processing}, []any{"LRANGE", r.processing, r.unwatched, last})
	if err != nil {
		return nil, err
	}
	list, err := redis.Values(replies[2], nil)
	size := 0
	for i, one := range list {
		data, _ := one.([]byte)
		if i > 0 && r.isTooLong(data) {
			break // or it exceeded the reply limit; the next batch starts with it
		}
		elements, size = append(elements, data), size+len(data)
		r.avgSize = size / len(elements)
		if r.isTooLong(data) {
			break
		}
	}
	return elements, err
}

// confirmQueued reports whether the processing list still begins with the first n queued elements. It reads those that
// WATCH does not cover again, singly, because the size of a reply is limited.
func (r *listReader) confirmQueued(n int) (bool, error) {
	commands := make([][]any, min(n, r.unwatched))
	if len(commands) == 0 {
		return true, nil
	}
	for i := range commands {
		commands[i] = []any{"LRANGE", r.processing, i, i}
	}
	replies, err := r.doAll(commands...)
	for i, reply := range replies {
		found, _ := redis.ByteSlices(reply, nil)
		if want := r.queued[i].data; len(found) != 1 || r.isTooLong(found[0]) != (want == nil) || want != nil && !bytes.Equal(found[0], want) {
			return false, err
		}
	}
	return err == nil, err
}

// forgetQueued removes the first n elements from r.queued.
func (r *listReader) forgetQueued(n int) {
	for _, e := range r.queued[:n] {
		r.queuedBytes -= len(e.data)
	}
	r.queued = slices.Delete(r.queued, 0, n)
}

// queueElements passes elements of the processing list to the pipeline. An oversized one is reported as a gap.
func (r *listReader) queueElements(elements [][]byte) {
	for _, data := range elements {
		first := r.out.Position() + 1
		if i := (item{channel: r.key, data: data, since: r.emptyAt}); r.isTooLong(data) {
			r.dropTooLong(i, "; it was moved to the list "+r.processing+tooLongSuffix)
			data = nil
		} else {
			r.queueItem(i)
		}
		r.queued, r.queuedBytes = append(r.queued, queuedElement{data, positionRange{first, r.out.Position()}}), r.queuedBytes+len(data)
	}
}

// requeue removes the settled elements, and moves the others back to the end of the source list that they came from.
func (r *listReader) requeue() error {
	for r.hasSettled() {
		if _, err := r.readProcessing(); err != nil {
			return err
		}
		if err := r.removeSettled(); err != nil {
			return err
		}
	}
	replies, err := r.doAll([]any{"UNWATCH"}, []any{"WATCH", r.processing}, []any{"LLEN", r.processing})
	if err != nil {
		return err
	}
	n, err := redis.Int(replies[2], nil)
	if err != nil || n == 0 {
		return err
	}
	return r.moveWatched(listMove{count: n, from: r.processing, fromEnd: "RIGHT", to: r.key, toEnd: r.from})
}

// listMove describes moving count elements from one end of a list to an end of another.
type listMove struct {
	from, fromEnd, to, toEnd string
	count                    int
	minSize                  int // the script, which WATCH does not protect, stops at a shorter element
}

func (m listMove) commands() [][]any {
	return slices.Repeat([][]any{{"LMOVE", m.from, m.to, m.fromEnd, m.toEnd}}, max(m.count, 0))
}

// moveWatched executes m in a transaction, or by script if the server is full.
func (r *listReader) moveWatched(m listMove) error {
	if err := r.execWatched(m.commands()...); !isOutOfMemory(err) {
		return err
	}
	return r.moveByScript(m)
}

// execWatched executes commands in a transaction. If another client has changed the processing list since it was read,
// none is executed and the list's contents are delivered again, because they may be another holder's by now.
func (r *listReader) execWatched(commands ...[]any) error {
	replies, err := r.doAll(append(append([][]any{{"MULTI"}}, commands...), []any{"EXEC"})...)
	if err != nil {
		return fmt.Errorf("remove delivered elements from the list: %w", err)
	}
	done, _ := replies[len(replies)-1].([]any)
	if done == nil {
		r.out.Log(slog.LevelWarn, "another client changed the processing list: the last elements may be delivered again", "list", r.processing)
	}
	for _, reply := range done {
		if err, failed := reply.(error); failed {
			return err
		}
	}
	return nil
}

// doAll pipelines commands and returns their replies and their joined errors. It sends nothing once trust has ended,
// because the lists may belong to another holder by then.
func (r *listReader) doAll(commands ...[]any) (replies []any, err error) {
	if err := fence.Cause(r.claim.Held); err != nil {
		return nil, err
	}
	if err := r.conn.send(commands...); err != nil {
		return nil, err
	}
	var failed []error
	for range commands {
		reply, err := r.conn.receive()
		replies, failed = append(replies, reply), append(failed, err)
	}
	return replies, errors.Join(failed...)
}
