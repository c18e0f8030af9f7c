// Package doubt tracks keys in etcd whose content is unknown, because a write got no response.
//
// Such a write may have been applied, and may even be applied after a later one. A writer that skips writes by
// comparing with what it has stored must therefore write the key again, whatever it should hold by then: at once, and a
// second time when the lost request can no longer arrive. Compare-and-swap doesn't replace the second write, because a
// key that was absent and is absent again passes the same guard.
package doubt

import "time"

// RequestLifetime is how long after its failure a request is assumed to be able to arrive. Nothing guarantees that
// bound; it is six times the default timeout of a request.
const RequestLifetime = 30 * time.Second

// Key is the doubt about one key. The zero value has none. It is not safe for concurrent use.
type Key struct {
	unknown  bool       // no write has succeeded since the last one that got no response
	repeatAt *time.Time // when that request can no longer arrive; nil if a write has succeeded since then
}

// RecordUnknown records that a write got no response.
func (k *Key) RecordUnknown() { k.unknown, k.repeatAt = true, new(time.Now().Add(RequestLifetime)) }

// RecordSuccess records that a write or deletion of the key has succeeded.
func (k *Key) RecordSuccess() {
	k.unknown = false
	if k.NeedsWrite() {
		k.repeatAt = nil
	}
}

// NeedsWrite reports whether the key must be written or deleted now, even if it seems to have the right content.
func (k *Key) NeedsWrite() bool {
	return k.unknown || k.repeatAt != nil && !time.Now().Before(*k.repeatAt)
}

// IsSettled reports whether NeedsWrite stays false until the next call of RecordUnknown.
func (k *Key) IsSettled() bool { return k.repeatAt == nil }
