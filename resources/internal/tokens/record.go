package tokens

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/state"
)

// The types of entries.
const (
	accessToken  = "access"
	refreshToken = "refresh"
)

// maxEntries limits the entries of each type. Those of replaced secrets stay until they are displaced, because an edit
// may be reverted, and nodes get a new secret at different times.
const maxEntries = 32

// entry is one encrypted token.
type entry struct {
	Type    string    `json:"type"`
	ID      []byte    `json:"id"`
	Sealed  []byte    `json:"sealed"`
	Expires time.Time `json:"expires,omitzero"`
	Ends    time.Time `json:"ends,omitzero"` // see Access.End
	// RefreshAt is when the login of an access token is due for a background refresh.
	RefreshAt time.Time `json:"refresh_at,omitzero"`
	Sharing   *sharing  `json:"sharing,omitzero"`
}

// record is a resource's key below state.TokensRoot: a JSON list of entries, newest first.
type record struct {
	batcher  *state.Batcher
	key      cluster.Key
	epoch    int64
	runState *state.RunState // opened on first use
	entries  []entry
	unsaved  bool        // entries has a refresh token that the store may lack
	outdated atomic.Bool // Cache.InvalidateAll has not reached the store yet; needs no lock
}

// synchronize saves an unsaved refresh token, or else reads the record. The record is read each time, because a former
// holder may have delivered its last refresh token late.
func (r *record) synchronize(ctx context.Context) error {
	defer limit.Pause(ctx)() // the store has its own timeouts
	switch {
	case r.unsaved:
		return r.save(ctx, false)
	case r.runState == nil:
		r.runState = r.batcher.Open(cluster.Claim{Key: r.key, Epoch: r.epoch})
	}
	value, err := r.runState.LoadTokens(ctx)
	if err != nil || len(value) == 0 {
		return err
	}
	r.entries = nil
	if json.Unmarshal(value, &r.entries) != nil {
		return fmt.Errorf("load tokens: the key %s%s is malformed; delete it to start from the configured secret", state.TokensRoot, r.key)
	}
	return nil
}

// dropStored frees the memory of what the next synchronize reads again. It keeps the refresh tokens, in case somebody
// deletes the key.
func (r *record) dropStored() {
	if !r.unsaved && r.runState != nil {
		r.runState = nil
		r.removeAccessTokens()
	}
}

// removeAccessTokens removes the entries of all access tokens, and reports whether there were any.
func (r *record) removeAccessTokens() bool {
	before := len(r.entries)
	r.entries = slices.DeleteFunc(r.entries, func(e entry) bool { return e.Type == accessToken })
	return len(r.entries) < before
}

// probeWrite returns the error that save would return now. Call synchronize first.
func (r *record) probeWrite(ctx context.Context) error {
	defer limit.Pause(ctx)()
	return r.runState.ProbeTokens(ctx)
}

// save writes the record. rotated means that a refresh token was put since the last call.
func (r *record) save(ctx context.Context, rotated bool) error {
	ctx, cancel := limit.WithTimeout(ctx, storeTimeout, nil).FixDeadline()
	defer cancel()
	value, err := json.Marshal(r.entries)
	if err == nil {
		err = r.runState.SaveTokens(ctx, value, rotated)
	}
	r.unsaved = err != nil && (r.unsaved || rotated)
	return err
}

// get returns the token that was put with the secret, or "", and its entry.
func (r *record) get(typ, secret string) (string, entry) {
	id, aead := r.deriveKey(typ, secret)
	for _, e := range r.entries {
		if plain, err := aead.Open(nil, nil, e.Sealed, id); err == nil {
			return string(plain), e
		}
	}
	return "", entry{}
}

// put replaces the token of a secret, or removes it if token is empty. next has the times of the new entry. put also
// drops expired and surplus entries.
func (r *record) put(typ, secret, token string, next entry) {
	id, aead := r.deriveKey(typ, secret)
	count := map[string]int{typ: 1}
	r.entries = slices.DeleteFunc(r.entries, func(e entry) bool {
		if bytes.Equal(e.ID, id) || !e.Expires.IsZero() && time.Now().After(e.Expires) {
			return true
		}
		count[e.Type]++
		return count[e.Type] > maxEntries
	})
	if token != "" {
		next.Type, next.ID, next.Sealed = typ, id, aead.Seal(nil, nil, []byte(token), id)
		r.entries = slices.Insert(r.entries, 0, next)
	}
}

// deriveKey returns the ID and the cipher of an entry. Both are bound to the resource.
func (r *record) deriveKey(typ, secret string) (id []byte, aead cipher.AEAD) {
	const keySize, idSize = 32, 12
	digest := sha256.Sum256([]byte(secret)) // with inputs of these sizes, none of the calls below can fail
	derived, _ := hkdf.Key(sha256.New, digest[:], []byte(r.key.String()), "drm tokens/1 "+typ, keySize+idSize)
	block, _ := aes.NewCipher(derived[:keySize])
	aead, _ = cipher.NewGCMWithRandomNonce(block)
	return derived[keySize:], aead
}
