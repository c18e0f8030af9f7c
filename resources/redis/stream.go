package redis

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// runStream reads the stream from the stored cursor until the run ends. It returns the cause of the run's context, or
// an error of the state store, which reconnecting cannot fix.
func (f *feed) runStream(stamp control.Stamp) error {
	runState := f.env.Batcher.Open(f.claim)
	defer runState.Close()
	f.out.ShowTrying(control.StateConnecting, nil)
	c := &cursor{key: f.spec.Stream.Key, account: stamp, runState: runState, out: f.out, added: unknownCount}
	if err := c.load(f.ctx, f.env.Batcher, f.claim.Key); err != nil {
		return cmp.Or(fence.Cause(f.ctx), err)
	}
	writeCtx, cancel := f.shutdownContext()
	defer cancel()
	err := f.keepConnected(f.ctx, func(s *ownConn) error { return f.readStream(writeCtx, c, s) })
	if f.claim.Held.Err() == nil {
		if err := c.persist(writeCtx, true); err != nil {
			f.out.Log(slog.LevelWarn, "cursor not written: the last entries will be delivered again", "err", err)
		}
	}
	return err
}

// readStream reads and delivers batches until the connection or the state store fails, and returns the error.
func (f *feed) readStream(writeCtx context.Context, c *cursor, conn *ownConn) error {
	if err := f.initCursor(writeCtx, c, conn); err != nil {
		return err
	}
	c.reportDiscarded()
	if err := f.out.Flush(); err != nil {
		return err
	}
	for {
		if err := f.awaitRoom(); err != nil {
			return err
		}
		r, err := f.readBatch(c, conn)
		if err != nil {
			return err
		}
		if err := f.deliverBatch(c, r); err != nil {
			return err
		}
		if len(r.entries) > 0 {
			if err := conn.ConfirmMaster(f.ctx); err != nil {
				c.moveTo(r.from, r.added) // a new master may have other entries with lower IDs
				return err
			}
		}
		if err := c.persist(writeCtx, len(r.entries) == 0); err != nil {
			return err
		}
		f.out.Linger(len(r.entries))
	}
}

// initCursor resolves stream.start if there is no cursor yet. It stores the result immediately, so that the next holder
// does not start at a later position.
func (f *feed) initCursor(writeCtx context.Context, c *cursor, conn *ownConn) error {
	if c.initialized {
		return nil
	}
	added := int64(unknownCount)
	at, err := parseEntryID(f.spec.Stream.Start)
	if f.spec.Stream.Start == startNew {
		var s streamInfo
		s, err = parseStreamInfo(conn.do("XINFO", "STREAM", c.key))
		at, added = s.last, s.added
	}
	if err != nil {
		return fmt.Errorf("find the end of the stream: %w", err)
	}
	c.moveTo(at, added)
	return c.persist(writeCtx, true)
}

// streamBatch is the result of one read of a stream.
type streamBatch struct {
	gap     *sink.Gap // precedes the entries; nil if there is none
	from    entryID   // the position that the entries follow
	added   int64     // entries ever added up to from, or unknownCount
	entries []entry   // empty if the read timed out
}

// readBatch reads the next entries, waiting up to stream.block, and checks whether any are missing before them. XINFO
// and XREAD are pipelined, so that nothing is trimmed between them.
func (f *feed) readBatch(c *cursor, conn *ownConn) (r streamBatch, err error) {
	err = conn.send([]any{"XINFO", "STREAM", c.key}, []any{
		"XREAD", "COUNT", c.batchSize(f.spec),
		"BLOCK", time.Duration(f.spec.Stream.Block).Milliseconds(), "STREAMS", c.key, c.at.String(),
	})
	if err != nil {
		return r, fmt.Errorf("connection lost: %w", err)
	}
	s, err := parseStreamInfo(conn.receive())
	if err != nil {
		return r, fmt.Errorf("inspect stream: %w", err)
	}
	f.out.Hold(0)                                    // that reply has had the first and the last entry
	f.reportConnected(conn, "cursor", c.at.String()) // before the read that may block
	r.gap, r.from, r.added = c.detectGap(s)
	reply, err := conn.receive()
	if err != nil {
		return r, fmt.Errorf("read stream: %w", err)
	}
	if r.from == c.at {
		r.entries, err = parseEntries(reply)
	}
	return r, err
}

// deliverBatch sends r to the sink and moves the cursor. An oversized entry is replaced by a gap.
func (f *feed) deliverBatch(c *cursor, r streamBatch) error {
	if r.gap != nil {
		f.out.QueueGap(*r.gap)
	}
	c.moveTo(r.from, r.added)
	size := 0
	for n, e := range r.entries {
		if !e.complete && n > 0 {
			break // it exceeded the reply limit; the next batch starts with it
		}
		i := item{channel: c.key, id: e.id.String(), data: e.data, since: e.id.time()}
		if !e.complete || e.size > int(f.spec.MaxPayload) {
			f.dropTooLong(i, "")
		} else {
			f.queueItem(i)
		}
		if r.added != unknownCount {
			r.added++
		}
		c.moveTo(e.id, r.added)
		size += e.size
		c.avgSize = size / (n + 1)
	}
	f.out.Hold(0)
	return f.out.Flush()
}
