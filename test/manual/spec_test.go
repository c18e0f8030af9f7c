//go:build e2e

package manual

import (
	"encoding/json"

	"go.yaml.in/yaml/v3"

	"github.com/drm-cluster/drm/kinds"
)

// readSpec converts a spec of the manual from YAML to JSON, and validates it.
func readSpec(kind string, text []byte) ([]byte, error) {
	var value any
	if err := yaml.Unmarshal(text, &value); err != nil {
		return nil, err
	}
	spec, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	return spec, kinds.Check(kind, spec)
}
