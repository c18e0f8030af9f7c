package specfile

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/documents"
	"github.com/drm-cluster/drm/internal/mask"
	"github.com/drm-cluster/drm/internal/text"
)

// Export returns a YAML document that drm apply finds unchanged, and reports whether it seems to contain a secret.
func Export(key cluster.Key, spec []byte) (document []byte, hasSecret bool, err error) {
	if spec, err = text.UTF8(spec); err != nil || !json.Valid(spec) {
		return nil, false, fmt.Errorf("export %s: its spec is not JSON; fix it with drm edit, or remove it", key)
	}
	values, _ := flatten(key.Kind, spec)
	for path, value := range values {
		hasSecret = hasSecret || !strings.Contains(value, "${") && strings.Contains(shown(path, value), mask.Sign)
	}
	wrapped := fmt.Appendf(nil, `{"kind":%q,"id":%q,"spec":%s}`, key.Kind, key.ID, spec)
	document, err = documents.YAML(wrapped, false)
	if back, _ := documents.Read(document, true); len(back) == 1 {
		if _, read, _ := unwrap(back[0]); !Same(key.Kind, spec, read.JSON) || mask.Find(read.JSON) != "" {
			document, err = documents.YAML(wrapped, true)
		}
	}
	return document, hasSecret, err
}
