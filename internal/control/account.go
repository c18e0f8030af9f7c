package control

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/state"
)

// accountFields are the members of a spec, of any built-in kind, that say which server is asked and on whose behalf.
var accountFields = []string{"url", "url_from", "sentinel", "source", "query", "body", "auth", "headers", "password", "secrets", "signing"}

// HashAccount returns a hash of the URL and the credentials in a spec. A reference to a secret counts, not its value.
func HashAccount(spec []byte) string {
	var fields, tls map[string]json.RawMessage
	_ = json.Unmarshal(text.OrBytes(spec), &fields) // an invalid spec has none
	_ = json.Unmarshal(fields["tls"], &tls)
	sum := sha256.New()
	for _, name := range accountFields {
		fmt.Fprintf(sum, "%s\n", Canonical(fields[name]))
	}
	fmt.Fprintf(sum, "%s\n", Canonical(tls["cert_file"]))
	return hex.EncodeToString(sum.Sum(nil)[:8])
}

// Stamp is stored with a position, such as a cursor, an event id or a session, and identifies the spec under which the
// position was reached. Older releases store none.
//
// The state of a removed resource stays for a grace period, so that the resource can continue if it is put back. But a
// name can also be reused for another server or customer, where the old position would skip messages unnoticed. An edit
// is different: it changes the credentials or the address of an account that stays the same.
type Stamp struct {
	Account string `json:"hash"` // see HashAccount
	SpecRev int64  `json:"spec,string"`
}

// NewStamp returns the Stamp for a claim, whose Spec must not have been cleared.
func NewStamp(c cluster.Claim) Stamp { return Stamp{HashAccount(c.Spec), c.SpecRev} }

// Disowns reports whether a position with the stamp stored belongs to another account than s; see Origin.IsOtherAccount.
// Otherwise the caller should soon store the position with s, so that a later edit is not taken for another account.
func (s Stamp) Disowns(ctx context.Context, batcher *state.Batcher, key cluster.Key, stored Stamp) (bool, error) {
	if stored.Account == "" || stored.Account == s.Account {
		return false, nil
	}
	origin, err := ReadOrigin(ctx, batcher.Store(), key)
	return origin.IsOtherAccount(stored, s), err
}
