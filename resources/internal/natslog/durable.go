package natslog

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
)

// This file records the durable JetStream consumers of a webhook in its state, so that they can be deleted when
// the spec no longer says where they are. The webhook deletes those of its earlier sources, and trim those of a removed
// webhook.

// ConsumersDir is the directory of the records in a webhook's state.
const ConsumersDir = "consumers/"

// MaxRemovalAttempts is how often the deletion of a consumer is tried before its record is dropped.
const MaxRemovalAttempts = 3

// ConsumerRecord describes one consumer, and how to reach it. It contains references to secrets, but never their
// values.
type ConsumerRecord struct {
	Source   source `json:"source"`
	Consumer string `json:"consumer"`
	Owner    string `json:"owner"` // identifies the webhook in the consumer's metadata
	// LacksSecret means that the spec had a literal secret, which Source omits.
	LacksSecret bool `json:"lacks_secret,omitempty"`
	Attempts    int  `json:"attempts,omitempty"` // trim's failed attempts to delete the consumer
}

// source has the members of a spec's "source" that locate a consumer.
type source struct {
	URL       string         `json:"url"`
	Stream    string         `json:"stream"`
	Consumer  string         `json:"consumer,omitempty"`
	Domain    string         `json:"domain,omitempty"`
	APIPrefix string         `json:"api_prefix,omitempty"`
	Auth      map[string]any `json:"auth,omitempty"`
	TLS       map[string]any `json:"tls,omitempty"`
}

// parseSource returns the source of a webhook's spec. ok is false if there is none.
func parseSource(spec []byte) (_ source, ok bool) {
	var fields struct {
		Source source `json:"source"`
	}
	err := json.Unmarshal(spec, &fields)
	return fields.Source, err == nil && fields.Source.URL != ""
}

// identifyLogin returns a string that is equal for sources that reach the same server in the same way as the same user.
// It is "" without a user name, because two tokens or keys may belong to different customers.
func (s source) identifyLogin() string {
	user, _ := s.Auth["username"].(string)
	if user == "" {
		return ""
	}
	return fmt.Sprintf("%q %q %v", s.URL, user, s.TLS)
}

// NewConsumerRecord returns the record for the valid spec of the webhook k, which must have a source.
func NewConsumerRecord(k cluster.Key, spec []byte, owner string) ConsumerRecord {
	r := ConsumerRecord{Owner: owner}
	r.Source, _ = parseSource(spec)
	r.Consumer = cmp.Or(r.Source.Consumer, ConsumerFor(k.Kind, k.ID))
	for field, value := range r.Source.Auth {
		if literal, _ := value.(string); literal != "" && field != "type" && field != "username" {
			delete(r.Source.Auth, field)
			r.LacksSecret = true
		}
	}
	return r
}

// Name returns the name of the record in the webhook's state. It doesn't depend on the credentials.
func (r ConsumerRecord) Name() string {
	sum := sha256.Sum256(fmt.Appendln(nil, r.Source.URL, r.Source.Stream, r.Source.Domain, r.Source.APIPrefix, r.Consumer))
	return fmt.Sprintf("%s%x", ConsumersDir, sum[:8])
}
