package server

import (
	_ "embed"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
)

// openAPIDocument describes every route that a node can have. TestOpenAPI (test/integration) compares it with a node.
//
//go:embed openapi.json
var openAPIDocument []byte

// openAPI returns the OpenAPI document without the paths that this node doesn't serve.
func (s *server) openAPI(r *http.Request) (any, error) {
	if _, err := query(r); err != nil {
		return nil, err
	}
	var document struct {
		OpenAPI    string                     `json:"openapi"`
		Info       json.RawMessage            `json:"info"`
		Servers    json.RawMessage            `json:"servers"`
		Security   json.RawMessage            `json:"security"`
		Paths      map[string]json.RawMessage `json:"paths"`
		Components json.RawMessage            `json:"components"`
	}
	err := json.Unmarshal(openAPIDocument, &document)
	muxSyntax := strings.NewReplacer("{$}", "", "...}", "}")
	maps.DeleteFunc(document.Paths, func(path string, _ json.RawMessage) bool {
		return !slices.ContainsFunc(s.served, func(r route) bool { return muxSyntax.Replace(r.path) == path })
	})
	return document, err
}
