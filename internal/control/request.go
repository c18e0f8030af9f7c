package control

import (
	"encoding/json"
	"strings"

	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/text"
)

// HashRequest returns a hash of the members of a spec at the given paths, such as "url_from.url", without the credentials
// that are written into them; see mask.Named. It identifies a stream across a new token.
func HashRequest(spec []byte, paths ...string) string {
	members := map[string]json.RawMessage{}
	for _, path := range paths {
		value := json.RawMessage(text.OrBytes(spec))
		for name := range strings.SplitSeq(path, ".") {
			var fields map[string]json.RawMessage
			_ = json.Unmarshal(value, &fields) // only an object has any
			value = fields[name]
		}
		members[path] = value
	}
	encoded, _ := json.Marshal(members) // its values were valid JSON
	return hashText(mask.Named(Canonical(encoded)))
}
