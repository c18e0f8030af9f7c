package command

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/times"
)

const (
	// cursorName is the name under which Resource.Save stores the value from $DRM_SAVE.
	cursorName     = "cursor"
	maxCursorBytes = 1 << 20
	saveTimeout    = 10 * time.Second

	// A command that floods $DRM_SAVE must use up neither the worker's processor time nor etcd's space.
	readBytesPerSecond = 2 << 20
	saveBytesPerSecond = 64 << 10
	minReadPause       = time.Millisecond
	minSavePause       = 100 * time.Millisecond
)

var (
	errCursorTooLarge = errors.New("a value is larger than 1 MiB")
	errNotAnObject    = errors.New("a value is not an object")
)

// saveCursors saves the objects that arrive on from, one write at a time and always the newest. It returns when from is
// finished and the last object is saved, or the right has ended. It calls onSave with the result of each write, and stop
// after invalid input.
func saveCursors(right context.Context, r *drm.Resource, from io.Reader, onSave func(error), stop func()) error {
	newest := make(chan json.RawMessage, 1)
	reading, endReading := context.WithCancel(right)
	var readErr error
	go func() {
		defer endReading()
		defer close(newest)
		readErr = readCursors(pacedReader{right, from}, func(value json.RawMessage) {
			select {
			case <-newest:
			default:
			}
			newest <- value
		})
		if readErr != nil {
			stop()
		}
	}()
	w := cursorWriter{resource: r, onSave: onSave}
	for value := range newest {
		pause := max(minSavePause, time.Duration(len(value))*time.Second/saveBytesPerSecond)
		w.save(right, value)
		for times.Pause(reading, pause) == nil && w.err != nil && len(newest) == 0 {
			w.save(right, value)
		}
	}
	if right.Err() != nil {
		return nil // the next holder loads an older value, as after a crash
	}
	return cmp.Or(w.err, readErr)
}

// cursorWriter saves values, and skips one that is saved already.
type cursorWriter struct {
	resource *drm.Resource
	onSave   func(error)
	value    json.RawMessage // of the last attempt
	err      error
}

func (w *cursorWriter) save(ctx context.Context, value json.RawMessage) {
	if w.err == nil && bytes.Equal(value, w.value) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, saveTimeout)
	defer cancel()
	err := w.resource.Save(ctx, cursorName, value)
	if !errors.Is(err, drm.ErrFenced) {
		w.onSave(err)
	}
	w.value, w.err = value, err
}

// readCursors calls each for every JSON object in from. It stops at anything else.
func readCursors(from io.Reader, each func(json.RawMessage)) error {
	limited := &io.LimitedReader{R: from, N: maxCursorBytes}
	decoder := json.NewDecoder(limited)
	for {
		var value json.RawMessage
		start := decoder.InputOffset()
		err := decoder.Decode(&value)
		switch {
		case err == nil && value[0] == '{':
			limited.N += decoder.InputOffset() - start
			each(value)
			continue
		case err == nil:
			err = errNotAnObject
		case limited.N == 0 && (errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)):
			err = errCursorTooLarge
		case errors.Is(err, io.EOF):
			return nil
		}
		return fmt.Errorf("read $DRM_SAVE: %w; write only JSON objects to it", err)
	}
}

// pausedReaders counts the pacedReaders that are pausing. They share readBytesPerSecond.
var pausedReaders atomic.Int64

// pacedReader limits the rate of reading until ctx ends. A faster writer blocks on the full pipe.
type pacedReader struct {
	ctx  context.Context
	from io.Reader
}

func (r pacedReader) Read(b []byte) (int, error) {
	n, err := r.from.Read(b)
	if n > 0 {
		rate := time.Duration(readBytesPerSecond / pausedReaders.Add(1))
		defer pausedReaders.Add(-1)
		_ = times.Pause(r.ctx, max(minReadPause, time.Duration(n)*time.Second/rate))
	}
	return n, err
}
