package redis

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
)

// A server at maxmemory refuses LMOVE, BLMOVE and every command in a transaction, although draining the list would free
// memory. This file has the substitutes: a script moves elements, and LREM removes them.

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

// removeFromFullServer executes removals without a transaction.
func (r *listReader) removeFromFullServer(removals []removal) (err error) {
	for _, step := range removals {
		if step.suffix == "" {
			err = r.removeByValue(r.processing, 1, step.elements)
		} else {
			err = r.moveByScript(r.describeMove(step))
		}
		if err != nil {
			r.forgetQueued(len(r.queued)) // they no longer begin the list
			return err
		}
	}
	return nil
}

// deliverInPlace delivers the next element without moving it to processing, for users who may not run scripts. Another
// worker on the list may take the same element meanwhile. An element that is lost stays, because it can't be set aside.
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
	first := r.out.Position() + 1
	r.queueItem(item{channel: r.key, data: elements[0], since: r.emptyAt})
	own := positionRange{first, r.out.Position()}
	for err = r.out.Flush(); err == nil && own.first <= own.last && !r.out.IsSettled(own.last) && !r.lost.overlaps(own); {
		err = fence.Wait(r.ctx, pollInterval) // the sink rejects it, and no later element can be taken
	}
	if err != nil {
		return err
	}
	if r.lost.overlaps(own) {
		return errFull
	}
	return r.removeByValue(r.key, direction, elements)
}
