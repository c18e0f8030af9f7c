package rates

import (
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/drm-cluster/drm/cluster"
)

// The bounds of a Tap.
const (
	maxTapMessages = 1000
	maxTapBytes    = 512 << 10
	maxMessageSize = 64 << 10 // a longer message is truncated
)

// Message is the copy of a message that a Tap holds.
type Message struct {
	Time    time.Time `json:"time"`
	Epoch   int64     `json:"epoch,string"`
	Seq     int64     `json:"seq"`               // counts the messages of one epoch, from 1
	Subject string    `json:"subject,omitempty"` // the redis channel or key, or the id of an item or event
	Text    string    `json:"data,omitempty"`
	Binary  []byte    `json:"data_base64,omitempty"` // in place of Text if the message is not UTF-8
	Size    int       `json:"size"`                  // in bytes, before truncation
}

// Tap is a bounded buffer of the messages of one resource. When it is full, it only counts them, so a slow reader never
// delays the resource.
type Tap struct {
	key      cluster.Key
	mu       sync.Mutex
	messages []Message
	bytes    int
	skipped  int64
}

// OpenTap starts copying the messages of a resource, whether or not it runs here yet. Call CloseTap afterwards.
func (r *Rates) OpenTap(key cluster.Key) *Tap {
	r.mu.Lock()
	defer r.mu.Unlock()
	tap := &Tap{key: key}
	r.taps.Store(new(append(slices.Clone(*r.taps.Load()), tap)))
	return tap
}

// CloseTap stops copying messages to tap.
func (r *Rates) CloseTap(tap *Tap) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.taps.Store(new(slices.DeleteFunc(slices.Clone(*r.taps.Load()), func(t *Tap) bool { return t == tap })))
}

// Record notes the time of a resource's message, and copies the message to the resource's taps. Without a tap it
// neither locks nor allocates. It does not retain data.
func (r *Rates) Record(key cluster.Key, epoch int64, at time.Time, subject string, data []byte) {
	if r == nil {
		return
	}
	c := r.countersOf(key)
	c.lastMessage.Store(at.UnixMilli())
	seq := c.recorded.Add(1)
	for _, tap := range *r.taps.Load() {
		if tap.key == key {
			tap.add(Message{Time: at.UTC(), Epoch: epoch, Seq: seq, Subject: subject}, data)
		}
	}
}

// add buffers m with a copy of data, truncated to maxMessageSize. If the tap is full, add counts m as skipped.
func (t *Tap) add(m Message, data []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.messages) >= maxTapMessages || t.bytes >= maxTapBytes {
		t.skipped++
		return
	}
	end := min(len(data), maxMessageSize)
	for end < len(data) && end > maxMessageSize-utf8.UTFMax && !utf8.RuneStart(data[end]) {
		end-- // truncated text must stay text
	}
	m.Size, m.Subject = len(data), m.Subject[:min(len(m.Subject), maxMessageSize)]
	if utf8.Valid(data[:end]) {
		m.Text = string(data[:end])
	} else {
		m.Binary = slices.Clone(data[:end])
	}
	t.messages, t.bytes = append(t.messages, m), t.bytes+end+len(m.Subject)
}

// Drain empties the tap. It returns the messages, and the number of later ones for which there was no room.
func (t *Tap) Drain() (messages []Message, skipped int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	messages, skipped = t.messages, t.skipped
	t.messages, t.bytes, t.skipped = nil, 0, 0
	return messages, skipped
}
