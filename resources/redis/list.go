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

// listReader takes elements from a list that others fill.
//
//	list ──BLMOVE──▶ processing: a list of this resource alone ──▶ sink ──▶ gone
//
// What is handed on is always read from processing, whoever has put it there: a holder that has died, or the server,
// which may go on with what that one had asked for. It is removed when the sink has it, in a transaction that fails if
// anybody has changed processing since it was read. So a holder that wakes up after its claim has ended removes nothing
// that the next one is still to hand on.
type listReader struct {
	*feed
	conn                  *ownConn
	key, processing, from string
	avgSize               int // bytes of an element, in the last reading; 0: not known
}

// runList hands on what is in a list until ctx ends. What the sink has not taken by then goes back to where it was.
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

// processingKey names the list of a resource that belongs to a key. In a cluster both are in the same slot.
func processingKey(key, id string) string {
	if _, rest, open := strings.Cut(key, "{"); !open || strings.IndexByte(rest, '}') < 1 {
		key = "{" + key + "}"
	}
	return key + ":drm:" + id
}

// run returns when the run is over, or the connection.
func (q *listReader) run() error {
	for q.ctx.Err() == nil {
		if err := q.fillProcessing(); err != nil {
			return fmt.Errorf("take from the list: %w", err)
		}
		elements, err := q.readProcessing()
		if err != nil {
			return fmt.Errorf("read what was taken from the list: %w", err)
		}
		if len(elements) == 0 {
			continue
		}
		if err := q.deliverAndRemove(elements); err != nil {
			return err
		}
		q.buffer.Sink.Linger(q.ctx, len(elements), nil) // what comes meanwhile is taken together
	}
	return resources.Cause(q.ctx)
}

// fillProcessing takes what there is, beside what was taken before. If there is nothing of either, it waits.
func (q *listReader) fillProcessing() error {
	lengths, err := redis.Ints(q.doAll([]any{"LLEN", q.processing}, []any{"LLEN", q.key}))
	if err != nil {
		return err
	}
	q.reportConnected(q.conn)
	taken, available := lengths[0], lengths[1]
	if taken+available == 0 {
		defer context.AfterFunc(q.ctx, func() { _ = q.conn.Close() })()
		_, err := q.conn.do("BLMOVE", q.key, q.processing, q.from, "RIGHT", time.Duration(q.spec.List.Block).Seconds())
		if isOutOfMemory(err) {
			return resources.Wait(q.ctx, fullPollInterval)
		}
		return err
	}
	m := listMove{count: min(available, q.batchSize()-taken), from: q.key, fromEnd: q.from, to: q.processing, toEnd: "RIGHT"}
	if _, err = q.doAll(m.commands()...); !isOutOfMemory(err) {
		return err
	}
	if err = q.moveByScript(m); !errors.Is(err, errFull) {
		return err
	}
	if older, err := q.readProcessing(); err != nil || len(older) > 0 {
		return err // elements in processing come first
	}
	return q.deliverInPlace()
}

// batchSize is how many elements to have at once.
func (q *listReader) batchSize() int { return q.spec.batchSize(q.spec.List.Count, q.avgSize) }

// readProcessing returns the first elements of processing, and watches that. Only the first of them may be too long.
func (q *listReader) readProcessing() (elements [][]byte, err error) {
	replies, err := q.doAll([]any{"UNWATCH"}, []any{"WATCH", q.processing}, []any{"LRANGE", q.processing, 0, q.batchSize() - 1})
	if err != nil {
		return nil, err
	}
	list, err := redis.Values(replies[2], nil)
	size := 0
	for i, one := range list {
		data, _ := one.([]byte)
		if i > 0 && q.isTooLong(data) {
			break // or it was the one too many for a single reading; the next begins with it
		}
		elements, size = append(elements, data), size+len(data)
		q.avgSize = size / len(elements)
		if q.isTooLong(data) {
			break
		}
	}
	return elements, err
}

func (q *listReader) isTooLong(data []byte) bool {
	return data == nil || len(data) > int(q.spec.MaxPayload)
}

// deliverAndRemove hands elements to the sink, and removes them when it has them. One that is too long is put aside, with a gap
// in its place.
func (q *listReader) deliverAndRemove(elements [][]byte) error {
	if q.isTooLong(elements[0]) {
		tooLongKey := q.processing + ":too_long"
		gap := q.dropTooLong(time.Now())
		gap.Reason += "; it was put into the list " + tooLongKey
		if err := q.buffer.Pass(q.ctx, gap, nil); err != nil {
			return err
		}
		return q.moveWatched(listMove{count: 1, from: q.processing, fromEnd: "LEFT", to: tooLongKey, toEnd: "RIGHT", minSize: int(q.spec.MaxPayload) + 1})
	}
	if err := q.deliverElements(elements); err != nil {
		return err
	}
	if err := q.execWatched([]any{"LTRIM", q.processing, len(elements), -1}); !isOutOfMemory(err) {
		return err
	}
	return q.removeByValue(q.processing, 1, elements)
}

// deliverElements returns when the sink has the elements.
func (q *listReader) deliverElements(elements [][]byte) error {
	items := make([]item, len(elements))
	for i, data := range elements {
		q.countMessage(q.key, data)
		items[i] = item{channel: q.key, data: data}
	}
	return q.buffer.Pass(q.ctx, nil, items)
}

// requeue puts what the sink has not taken back to where it was taken from.
func (q *listReader) requeue() error {
	replies, err := q.doAll([]any{"UNWATCH"}, []any{"WATCH", q.processing}, []any{"LLEN", q.processing})
	if err != nil {
		return err
	}
	n, err := redis.Int(replies[2], nil)
	if err != nil || n == 0 {
		return err
	}
	return q.moveWatched(listMove{count: n, from: q.processing, fromEnd: "RIGHT", to: q.key, toEnd: q.from})
}

// listMove describes moving count elements from one end of a list to an end of another.
type listMove struct {
	from, fromEnd, to, toEnd string
	count                    int
	minSize                  int // the script, which WATCH doesn't protect, stops at a shorter element
}

func (m listMove) commands() [][]any {
	return slices.Repeat([][]any{{"LMOVE", m.from, m.to, m.fromEnd, m.toEnd}}, max(m.count, 0))
}

// moveWatched executes m in a transaction, or by script if the server is full.
func (q *listReader) moveWatched(m listMove) error {
	if err := q.execWatched(m.commands()...); !isOutOfMemory(err) {
		return err
	}
	return q.moveByScript(m)
}

// execWatched does all of the commands, or none if somebody else has changed processing since it was read. Then what it
// holds is handed on again: it may be another's by now.
func (q *listReader) execWatched(commands ...[]any) error {
	replies, err := q.doAll(append(append([][]any{{"MULTI"}}, commands...), []any{"EXEC"})...)
	if err != nil {
		return fmt.Errorf("remove what the sink has taken from the list: %w", err)
	}
	done, _ := replies[len(replies)-1].([]any)
	if done == nil {
		q.logger().Warn("another has changed the list too: what the sink has just taken may come again", "list", q.processing)
	}
	for _, reply := range done {
		if err, failed := reply.(error); failed {
			return err
		}
	}
	return nil
}

// doAll has commands done together, and returns their answers, or all errors among them. Once trust is over nothing is
// asked for: what is in the lists may be another's by then.
func (q *listReader) doAll(commands ...[]any) (replies []any, err error) {
	if err := resources.Cause(q.claim.Held); err != nil {
		return nil, err
	}
	if err := q.conn.send(commands...); err != nil {
		return nil, err
	}
	var failed []error
	for range commands {
		reply, err := q.conn.receive()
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

// runSubstitutes is like all, but returns errFull if a command is forbidden or disabled.
func (q *listReader) runSubstitutes(commands ...[]any) ([]any, error) {
	replies, err := q.doAll(commands...)
	switch code := redisconn.Code(err); code {
	case "NOPERM", "ERR", "OOM": // the rest of the error may quote an element
		return nil, fmt.Errorf("%w (it answered %s to %s)", errFull, code, commands[0][0])
	}
	return replies, err
}

// moveByScript executes m on a full server.
func (q *listReader) moveByScript(m listMove) error {
	_, err := q.runSubstitutes([]any{"EVAL", moveScript, 2, m.from, m.to, m.fromEnd, m.toEnd, m.count, m.minSize})
	return err
}

// removeByValue removes one occurrence of each element, searching from the left (direction 1) or the right (-1). Unlike
// removal by position, it needs no transaction: it can only remove values that the sink has.
func (q *listReader) removeByValue(list string, direction int, elements [][]byte) error {
	commands := make([][]any, len(elements))
	for i, element := range elements {
		commands[i] = []any{"LREM", list, direction, element}
	}
	_, err := q.runSubstitutes(commands...)
	return err
}

// deliverInPlace delivers the next element without moving it to processing, for users who may not run scripts. Another
// worker on the list may take the same element meanwhile.
func (q *listReader) deliverInPlace() error {
	at, direction := 0, 1
	if q.from == "RIGHT" {
		at, direction = -1, -1
	}
	// The LREM only tests the permission. Without it, the element would be delivered again and again.
	replies, err := q.runSubstitutes([]any{"LREM", q.processing, 1, rand.Text()}, []any{"LRANGE", q.key, at, at})
	if err != nil {
		return err
	}
	elements, err := redis.ByteSlices(replies[1], nil)
	switch {
	case err != nil || len(elements) == 0:
		return err
	case q.isTooLong(elements[0]):
		return errFull
	}
	if err := q.deliverElements(elements); err != nil {
		return err
	}
	return q.removeByValue(q.key, direction, elements)
}
