package eventlog

import (
	"slices"
	"sync"

	"github.com/drm-cluster/drm/events"
)

// decodedOverhead is about the memory of a decoded Event, without what it shares with its value.
const decodedOverhead = 512

// cachedValue is the value of an event in a Log's cache.
type cachedValue struct {
	value []byte
	// decode decodes value once for all readers. It is nil until the event is read in a topic with several
	// Subscriptions.
	decode func() events.Event
}

// measureMemory returns the bytes that v counts in the cache. Decoding may copy the data.
func (v *cachedValue) measureMemory() int64 {
	if v.decode == nil {
		return int64(len(v.value))
	}
	return int64(2*len(v.value) + decodedOverhead)
}

// readCached returns the events of the first entries, as far as they are cached.
func (l *Log) readCached(entries []*entry) []events.Event {
	values := make([]cachedValue, 0, len(entries))
	l.mu.Lock()
	for _, e := range entries {
		if !e.isCached {
			break
		}
		if value := e.value; e.decode == nil && len(e.topic.readers) > 1 {
			e.decode = sync.OnceValue(func() events.Event { return e.toEvent(value) })
			l.cachedBytes += e.measureMemory() - int64(len(value))
		}
		values = append(values, e.cachedValue)
	}
	l.evictOldest()
	l.mu.Unlock()
	found := make([]events.Event, len(values))
	for i, v := range values {
		if v.decode != nil {
			found[i] = v.decode()
		} else {
			found[i] = entries[i].toEvent(v.value)
		}
	}
	return found
}

// cacheValue caches the value of e, and evicts the oldest values beyond the memory limit.
func (l *Log) cacheValue(e *entry, value []byte) {
	if e.isCached || e.deletedRev != 0 {
		return
	}
	l.measureEntry(e, value)
	e.value, e.isCached = value, true
	l.cachedBytes += int64(len(value))
	l.numCached++
	l.cached = append(l.cached, e)
	l.evictOldest()
}

// evictOldest evicts the oldest values until the cache is within its limit.
func (l *Log) evictOldest() {
	for l.cachedBytes > l.maxBytes {
		l.evictValue(l.cached[0])
		l.cached = l.cached[1:]
	}
	l.compactCache()
}

// compactCache forgets the evicted entries once they are the majority, because each keeps its topic in memory.
func (l *Log) compactCache() {
	if len(l.cached) > 2*l.numCached+64 {
		l.cached = slices.DeleteFunc(l.cached, func(e *entry) bool { return !e.isCached })
	}
}

func (l *Log) evictValue(e *entry) {
	if e.isCached {
		l.cachedBytes -= e.measureMemory()
		l.numCached--
		e.cachedValue, e.isCached = cachedValue{}, false
	}
}
