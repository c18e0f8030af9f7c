// Package account keeps a stored position, such as a cursor, an event id or a session, from passing to another account.
//
// The state of a removed resource stays for a grace period, so that the resource can continue if it is put back. But a
// name can also be reused for another server or customer, where the old position would skip messages unnoticed. An edit
// is different: it changes the credentials or the address of an account that stays the same.
package account

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/state"
)

// fields are the members of a spec, of any kind, that say which server is asked and on whose behalf.
var fields = []string{"url", "url_from", "sentinel", "source", "query", "body", "auth", "headers", "password", "secrets", "signing"}

// Stamp is stored with a position, and identifies the spec under which it was reached. Older releases store none.
type Stamp struct {
	Hash    string `json:"hash"` // of the URL and the credentials, as the spec has them: a reference counts, not its value
	SpecRev int64  `json:"spec,string"`
}

// NewStamp returns the Stamp for a claim, whose Spec must not have been cleared.
func NewStamp(c cluster.Claim) Stamp {
	var spec, tls map[string]json.RawMessage
	clean, _ := text.UTF8(c.Spec) // the spec has been checked
	_ = json.Unmarshal(clean, &spec)
	_ = json.Unmarshal(spec["tls"], &tls) // it may be absent
	sum := sha256.New()
	for _, name := range fields {
		fmt.Fprintf(sum, "%s\n", control.Canonical(spec[name]))
	}
	fmt.Fprintf(sum, "%s\n", control.Canonical(tls["cert_file"]))
	return Stamp{hex.EncodeToString(sum.Sum(nil)[:8]), c.SpecRev}
}

// Disowns reports whether a position with the stamp stored belongs to another account than s: the resource has since
// been removed, and put again with another URL or other credentials. Otherwise the caller should soon store the position
// with s, so that a later edit is not taken for another account.
func (s Stamp) Disowns(ctx context.Context, book *state.Book, key cluster.Key, stored Stamp) (bool, error) {
	if stored.Hash == "" || stored.Hash == s.Hash {
		return false, nil
	}
	origin, err := control.ReadOrigin(ctx, book.Store(), key)
	return origin.IsRecreated(stored.SpecRev, s.SpecRev), err
}

// Changed is the reason of the gap for a position that was disowned.
const Changed = "the resource was removed and put again with another URL or other credentials, so its position was discarded"
