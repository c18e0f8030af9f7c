package redis

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/redisconn"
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
	avgSize               int // average bytes per element in the last batch; 0 if unknown
}

// runList delivers the elements of the list until the run ends. It then returns undelivered elements to the source
// list.
func (f *feed) runList() error {
	writeCtx, cancel := f.shutdownContext()
	defer cancel()
	f.buffer.ShowTrying(resources.StateConnecting, nil)
	list := f.spec.List
	return f.keepConnected(writeCtx, func(s *ownConn) error {
		q := &listReader{
			feed: f, conn: s, key: list.Key, from: strings.ToUpper(list.From),
			processing: cmp.Or(list.Processing, processingKey(list.Key, f.claim.Key.ID)),
		}
		err := q.run()
		if f.ctx.Err() != nil {
			err = q.requeue()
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
	for r.ctx.Err() == nil {
		if err := r.fillProcessing(); err != nil {
			return fmt.Errorf("move elements to the processing list: %w", err)
		}
		elements, err := r.readProcessing()
		if err != nil {
			return fmt.Errorf("read the processing list: %w", err)
		}
		if len(elements) == 0 {
			continue
		}
		if err := r.deliverAndRemove(elements); err != nil {
			return err
		}
		r.buffer.Sink.Linger(r.ctx, len(elements), nil) // let the next batch accumulate
	}
	return resources.Cause(r.ctx)
}

// fillProcessing tops up the processing list from the source list. If both are empty, it blocks for up to list.block.
func (r *listReader) fillProcessing() error {
	lengths, err := redis.Ints(r.doAll([]any{"LLEN", r.processing}, []any{"LLEN", r.key}))
	if err != nil {
		return err
	}
	r.reportConnected(r.conn)
	taken, available := lengths[0], lengths[1]
	if taken+available == 0 {
		defer context.AfterFunc(r.ctx, func() { _ = r.conn.Close() })()
		_, err := r.conn.do("BLMOVE", r.key, r.processing, r.from, "RIGHT", time.Duration(r.spec.List.Block).Seconds())
		if isOutOfMemory(err) {
			return resources.Wait(r.ctx, fullPollInterval)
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
	return r.deliverInPlace()
}

// batchSize returns how many elements the processing list should hold.
func (r *listReader) batchSize() int { return r.spec.batchSize(r.spec.List.Count, r.avgSize) }

// readProcessing watches the processing list and returns its first elements. An oversized element is returned only on
// its own.
func (r *listReader) readProcessing() (elements [][]byte, err error) {
	replies, err := r.doAll([]any{"UNWATCH"}, []any{"WATCH", r.processing}, []any{"LRANGE", r.processing, 0, r.batchSize() - 1})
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

func (r *listReader) isTooLong(data []byte) bool {
	return data == nil || len(data) > int(r.spec.MaxPayload)
}

// deliverAndRemove sends elements to the sink and then removes them from the processing list. An oversized element is
// moved to a separate list and reported as a gap.
func (r *listReader) deliverAndRemove(elements [][]byte) error {
	if r.isTooLong(elements[0]) {
		tooLongKey := r.processing + ":too_long"
		gap := r.dropTooLong(time.Now())
		gap.Reason += "; it was moved to the list " + tooLongKey
		if err := r.buffer.Pass(r.ctx, gap, nil); err != nil {
			return err
		}
		return r.moveWatched(listMove{count: 1, from: r.processing, fromEnd: "LEFT", to: tooLongKey, toEnd: "RIGHT", minSize: int(r.spec.MaxPayload) + 1})
	}
	if err := r.deliverElements(elements); err != nil {
		return err
	}
	if err := r.execWatched([]any{"LTRIM", r.processing, len(elements), -1}); !isOutOfMemory(err) {
		return err
	}
	return r.removeByValue(r.processing, 1, elements)
}

// deliverElements sends elements to the sink and returns when it has accepted them.
func (r *listReader) deliverElements(elements [][]byte) error {
	items := make([]item, len(elements))
	for i, data := range elements {
		r.countMessage(r.key, data)
		items[i] = item{channel: r.key, data: data}
	}
	return r.buffer.Pass(r.ctx, nil, items)
}

// requeue moves the undelivered elements back to the end of the source list that they came from.
func (r *listReader) requeue() error {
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
		r.logger().Warn("another client changed the processing list: the last elements may be delivered again", "list", r.processing)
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
	if err := resources.Cause(r.claim.Held); err != nil {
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

// A server at maxmemory refuses LMOVE, BLMOVE and every command in a transaction, although draining the list would free
// memory. This file has the substitutes: a script moves elements, and LREM removes them.

// fullPollInterval is how often an empty list is checked while BLMOVE is refused.
const fullPollInterval = 250 * time.Millisecond

// moveScript executes a move. The LTRIM changes nothing, but a script that has begun to write is exempt from maxmemory.
// Unlike the flag allow-oom, this works before Redis 7.
const moveScript = `redis.call('LTRIM', KEYS[1], 0, -1)
local at = ARGV[1] == 'LEFT' and 0 or -1
for _ = 1, tonumber(ARGV[3]) do
  local element = redis.call('LRANGE', KEYS[1], at, at)[1]
  if not element or #element < tonumber(ARGV[4]) then break end
  redis.call('LMOVE', KEYS[1], KEYS[2], ARGV[1], ARGV[2])
end`

// errFull means that the server is at maxmemory and refuses the substitutes too.
var errFull = errors.New("the server is at maxmemory; to drain the list, allow the user EVAL and LREM")

// isOutOfMemory reports whether the server refused a command or a transaction because of maxmemory.
func isOutOfMemory(err error) bool {
	code := redisconn.Code(err)
	return code == "OOM" || code == "EXECABORT" && strings.Contains(err.Error(), "OOM")
}

// runSubstitutes is like doAll, but returns errFull if a command is forbidden or disabled.
func (r *listReader) runSubstitutes(commands ...[]any) ([]any, error) {
	replies, err := r.doAll(commands...)
	switch code := redisconn.Code(err); code {
	case "NOPERM", "ERR", "OOM": // the rest of the error may quote an element
		return nil, fmt.Errorf("%w (the server replied %s to %s)", errFull, code, commands[0][0])
	}
	return replies, err
}

// moveByScript executes m on a full server.
func (r *listReader) moveByScript(m listMove) error {
	_, err := r.runSubstitutes([]any{"EVAL", moveScript, 2, m.from, m.to, m.fromEnd, m.toEnd, m.count, m.minSize})
	return err
}

// removeByValue removes one occurrence of each element, searching from the left (direction 1) or the right (-1). Unlike
// removal by position, it needs no transaction: it can only remove values that the sink has.
func (r *listReader) removeByValue(list string, direction int, elements [][]byte) error {
	commands := make([][]any, len(elements))
	for i, element := range elements {
		commands[i] = []any{"LREM", list, direction, element}
	}
	_, err := r.runSubstitutes(commands...)
	return err
}

// deliverInPlace delivers the next element without moving it to processing, for users who may not run scripts. Another
// worker on the list may take the same element meanwhile.
func (r *listReader) deliverInPlace() error {
	at, direction := 0, 1
	if r.from == "RIGHT" {
		at, direction = -1, -1
	}
	// The LREM only tests the permission. Without it, the element would be delivered again and again.
	replies, err := r.runSubstitutes([]any{"LREM", r.processing, 1, rand.Text()}, []any{"LRANGE", r.key, at, at})
	if err != nil {
		return err
	}
	elements, err := redis.ByteSlices(replies[1], nil)
	switch {
	case err != nil || len(elements) == 0:
		return err
	case r.isTooLong(elements[0]):
		return errFull
	}
	if err := r.deliverElements(elements); err != nil {
		return err
	}
	return r.removeByValue(r.key, direction, elements)
}
