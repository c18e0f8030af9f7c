package footprint

import (
	"bytes"
	"compress/flate"
	"context"
	"io"
	"sync"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/times"
)

// chunkSize is the part of a response that is compressed at a time.
const chunkSize = 256 << 10

// Spool reads a large response to its end or first error. It returns a reader of what has arrived, and the length of
// that. maxSize is the most that can arrive. r may be nil.
//
// Whatever arrives while r has no turn is kept compressed, which makes a typical list several times smaller. await gets the
// length after each next chunk. With needsTurn, such responses take more than r.Spare, and await must call Acquire.
func (r *Reservation) Spool(ctx context.Context, from io.Reader, maxSize int,
	await func(length int, needsTurn bool) error,
) (spooled io.Reader, length int, err error) {
	if r != nil && r.requestTurn(maxSize) {
		r.stopExpiry = times.CallAfter(maxWait, r.leave)
	} else if r != nil {
		r.Release()
	}
	var chunks []io.Reader
	kept, buffer := int64(0), new(bytes.Buffer)
	for n := int64(chunkSize); n == chunkSize && err == nil; length += int(n) {
		if err = r.awaitChunk(length, maxSize, await); err != nil {
			break
		}
		buffer.Reset()
		buffer.Grow(chunkSize + bytes.MinRead)
		if n, err = buffer.ReadFrom(io.LimitReader(from, chunkSize)); r == nil || r.hasTurn() {
			chunks, kept = append(chunks, bytes.NewReader(bytes.Clone(buffer.Bytes()))), kept+n
			continue
		}
		limit.FindProcessor(ctx).Run(ctx, func() {
			c := compressChunk(buffer.Bytes())
			chunks, kept = append(chunks, c), kept+int64(len(c.data))
		})
		r.setSpooled(kept)
	}
	return io.MultiReader(chunks...), length, err
}

// awaitChunk calls the await of Spool. r may be nil.
func (r *Reservation) awaitChunk(length, maxSize int, await func(int, bool) error) error {
	if r == nil || r.Spare == 0 || r.Bodies.spooled.Load() <= r.Spare || r.hasTurn() {
		return await(min(length+chunkSize, maxSize), false)
	}
	r.pausedAt = max(length, 1)
	defer func() { r.pausedAt, r.stopExpiry = 0, times.CallAfter(maxPatience, r.leave) }()
	return await(min(length+chunkSize, maxSize), true)
}

func (r *Reservation) setSpooled(size int64) {
	if size != r.spooled {
		r.Bodies.spooled.Add(size - r.spooled)
		r.spooled = size
	}
}

var compressors = sync.Pool{New: func() any {
	w, _ := flate.NewWriter(nil, flate.BestSpeed) // the level is valid
	return w
}}

// compressedChunk creates its decompressor, which takes 40 KiB, only when it is read.
type compressedChunk struct {
	data   []byte
	reader io.Reader
}

func compressChunk(data []byte) *compressedChunk {
	w, out := compressors.Get().(*flate.Writer), &bytes.Buffer{}
	defer compressors.Put(w)
	w.Reset(out)
	_, _ = w.Write(data) // a Buffer doesn't fail
	_ = w.Close()
	return &compressedChunk{data: bytes.Clone(out.Bytes())}
}

// Read implements io.Reader.
func (c *compressedChunk) Read(p []byte) (int, error) {
	if c.reader == nil {
		c.reader = flate.NewReader(bytes.NewReader(c.data))
	}
	return c.reader.Read(p)
}
