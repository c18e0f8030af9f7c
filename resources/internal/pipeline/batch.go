package pipeline

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// FlushCount is the number of items after which a source that can wait lets its sink catch up.
const FlushCount = 1000

// Batch holds the items that the rules have made of one message.
type Batch struct {
	Len int // the number of items

	// items has all items, or after pack only the first. The others differ from it only in what packed has for each: its
	// id, its data, and the index of its content type.
	items        []sink.Item
	packed       []byte
	contentTypes []string

	failed []failedItem // in order
	since  time.Time    // of the message
}

// failedItem is an item that an expression has failed on.
type failedItem struct {
	before int // the index of the next item
	err    error
}

// IsEmpty reports whether b gives the sink neither an item nor a gap.
func (b *Batch) IsEmpty() bool { return b.Len+len(b.failed) == 0 }

// addFailure adds an item that has failed. The error of the hundredth also stands for all later ones, to save memory.
func (b *Batch) addFailure(err error) {
	if n := len(b.failed); n >= 100 {
		err = b.failed[n-1].err
	}
	b.failed = append(b.failed, failedItem{b.Len, err})
}

// pack encodes all items but the first into one slice of bytes. An Item takes over 100 bytes without its data, so a
// batch of small items would otherwise be far larger than its message while it waits for the sink.
func (b *Batch) pack() {
	var packed []byte
	for _, i := range b.items[1:] {
		if !slices.Contains(b.contentTypes, i.ContentType) {
			b.contentTypes = append(b.contentTypes, i.ContentType)
		}
		packed = append(binary.AppendUvarint(packed, uint64(len(i.ID))), i.ID...)
		packed = append(binary.AppendUvarint(packed, uint64(len(i.Data))), i.Data...)
		packed = append(packed, byte(slices.Index(b.contentTypes, i.ContentType)))
	}
	b.items, b.packed = []sink.Item{b.items[0]}, bytes.Clone(packed)
}

// takeItem returns the item with the index n. It must be called for each index in order.
func (b *Batch) takeItem(n int) sink.Item {
	if n < len(b.items) {
		return b.items[n]
	}
	takeField := func() (field []byte) {
		length, at := binary.Uvarint(b.packed)
		field, b.packed = b.packed[at:][:length], b.packed[at:][length:]
		return field
	}
	i := b.items[0]
	i.ID, i.Data = string(takeField()), bytes.Clone(takeField()) // a queued item must not keep the others alive
	i.ContentType, b.packed = b.contentTypes[b.packed[0]], b.packed[1:]
	return i
}

// AwaitParsing waits until the node has memory to parse a message of 8 KiB or more, and returns at once for a smaller
// one. The caller calls end once the rules have made the Batch, and before it waits for the sink.
func (f *Feed) AwaitParsing(message []byte) (end func()) {
	return footprint.AwaitParsing(f.deliveryCtx, len(message))
}

// Queue queues the items of a message, and a gap in place of each that has failed. It reports whether nothing was lost.
// The error is sink.ErrFull if buffer.on_full asks for a disconnect, and any other means that the run has ended.
func (f *Feed) Queue(b *Batch) (complete bool, err error) {
	complete, failed := len(b.failed) == 0, b.failed
	for n := 0; ; n++ {
		for ; len(failed) > 0 && failed[0].before == n; failed = failed[1:] {
			f.Drop(metrics.DropExpression, failed[0].err, b.since)
		}
		if n == b.Len {
			break
		}
		if b.packed != nil && f.config.Buffer == nil && (f.Position()+1)%FlushCount == 0 { // nothing else limits the queue
			// If Flush fails, so does Push. Push still takes a position, so the message never counts as settled.
			_ = f.Flush()
		}
		i := b.takeItem(n)
		switch err := f.Push(&i); {
		case err == nil:
		case !errors.Is(err, sink.ErrFull):
			(*owner)(f).Discarded(b.Len - n - 1)
			return false, err
		case f.config.Buffer.OnFull == sink.FullDisconnect:
			return false, err
		default:
			complete = false
		}
	}
	if f.env.Sample != nil {
		return complete, f.Flush()
	}
	return complete, nil
}
