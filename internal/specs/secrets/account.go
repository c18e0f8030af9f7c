package secrets

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/text"
)

// HashCredentials returns a digest that runs share if their specs present the same credentials to a server, whatever
// they request. It is "" for a spec without any. A reference to a secret counts, not its value.
func (s *Set) HashCredentials() string {
	if s == nil {
		return ""
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.credentials == nil {
		s.credentials = new(hashCredentials(text.OrBytes(s.spec)))
	}
	return *s.credentials
}

// hashCredentials counts every header, because any may name the tenant. Telling two resources of one account apart
// costs a refused request, while mistaking one account for another would stop it.
func hashCredentials(spec []byte) string {
	var fields map[string]any
	_ = json.Unmarshal(spec, &fields) // an invalid spec has none
	var found []any
	for _, name := range []string{"auth", "headers", "secrets", "url_from"} {
		if object, _ := fields[name].(map[string]any); len(object) > 0 && object["type"] != "none" {
			found = append(found, object)
		}
	}
	if tls, _ := fields["tls"].(map[string]any); tls["cert_file"] != nil {
		found = append(found, tls["cert_file"])
	}
	for _, name := range []string{"url", "query", "body", "subprotocols"} {
		field, _ := json.Marshal(map[string]any{name: fields[name]}) // it was decoded from JSON
		if values, references := mask.ListSecrets(string(field)); len(values)+len(references) > 0 {
			found = append(found, values, references)
		}
	}
	if found == nil {
		return ""
	}
	sum := sha256.Sum256(fmt.Append(nil, found)) // fmt sorts the keys of maps
	return string(sum[:])
}
