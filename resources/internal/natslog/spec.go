package natslog

import (
	"errors"
	"fmt"
	"hash/fnv"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/natsconn"
)

// Spec holds the fields of a resource's spec that select a stream.
type Spec struct {
	natsconn.Target

	Type     string   `json:"type"`
	Stream   string   `json:"stream"`
	Subjects []string `json:"subjects"` // may contain NATS wildcards; empty selects the whole stream
	Consumer string   `json:"consumer"` // the durable consumer; by default named after the resource
	// MaxAckPending limits the messages that are delivered but not settled. 0 means Options.Room.
	MaxAckPending int    `json:"max_ack_pending" min:"0" max:"1000000"`
	APIPrefix     string `json:"api_prefix"` // prefix of the JetStream API, if the account imports it under another name
	Domain        string `json:"domain"`     // JetStream domain, such as that of a leaf node
}

const maxSubjects = 16

// Check validates the spec without accessing files or the network. Field names in its errors are relative, as in
// natsconn.Target.Check.
func (s *Spec) Check() error {
	errs := []error{
		s.Target.Check(),
		specs.InvalidIf(s.Stream == "", "stream", "is missing; name the stream to read, such as ORDERS"),
		specs.InvalidIf(s.Stream != "" && !isName(s.Stream), "stream", "is not a valid stream name: it must have no spaces, dots, slashes, * or >"),
		specs.InvalidIf(s.Consumer != "" && !isName(s.Consumer), "consumer", "is not a valid consumer name: it must have no spaces, dots, slashes, * or >"),
		specs.InvalidIf(len(s.Subjects) > maxSubjects, "subjects", fmt.Sprintf("has %d subjects; the maximum is %d", len(s.Subjects), maxSubjects)),
	}
	if s.APIPrefix != "" && (!isSubject(s.APIPrefix) || strings.ContainsAny(s.APIPrefix, "*>")) {
		errs = append(errs, specs.Invalid("api_prefix", `is not a valid subject; write it like "JS.acme.API"`))
	}
	errs = append(errs,
		specs.InvalidIf(s.Domain != "" && !isName(s.Domain), "domain", "is not a valid domain name: it must have no spaces, dots, slashes, * or >"),
		specs.InvalidIf(s.Domain != "" && s.APIPrefix != "", "api_prefix", "is set together with domain; set only one of them"),
	)
	for i, subject := range s.Subjects {
		if !isSubject(subject) {
			errs = append(errs, specs.Invalid(fmt.Sprintf("subjects[%d]", i), `is not a valid subject; write it like "orders.eu", "orders.*" or "orders.>"`))
		}
	}
	return errors.Join(errs...)
}

// Name returns a string that identifies the stream. A position is valid only in the stream that it came from.
func (s *Spec) Name() string {
	name := s.URL + "/" + s.Stream
	if s.Domain != "" || s.APIPrefix != "" {
		name += " by " + s.apiPrefix()
	}
	return name
}

// apiPrefix returns the subject prefix of the JetStream API.
func (s *Spec) apiPrefix() string {
	switch {
	case s.APIPrefix != "":
		return s.APIPrefix + "."
	case s.Domain != "":
		return "$JS." + s.Domain + ".API."
	}
	return jetstream.DefaultAPIPrefix
}

// jetStream returns a JetStream client that uses the spec's API prefix.
func (s *Spec) jetStream(nc *nats.Conn) (jetstream.JetStream, error) {
	return jetstream.NewWithAPIPrefix(nc, s.apiPrefix())
}

// ConsumerFor returns the consumer name for a resource, which is the same on every node. If characters must be replaced
// or the name shortened, a hash of the full name keeps it unique.
func ConsumerFor(kind, id string) string {
	name := "drm-" + kind + "-" + id
	if isName(name) {
		return name
	}
	plain := strings.Map(func(r rune) rune {
		if r > '~' || !isName(string(r)) {
			return '_'
		}
		return r
	}, name)
	return fmt.Sprintf("%s-%08x", plain[:min(len(plain), maxNameLen-9)], hash(name))
}

// maxNameLen is the maximum length of a stream or consumer name.
const maxNameLen = 128

// isName reports whether name is valid for a stream, a consumer or a domain.
func isName(name string) bool {
	return name != "" && len(name) <= maxNameLen && !strings.ContainsFunc(name, func(r rune) bool {
		return r <= ' ' || r == 0x7f || strings.ContainsRune(`.*>/\`, r)
	})
}

// isSubject reports whether subject is a valid subject, with or without wildcards.
func isSubject(subject string) bool {
	tokens := strings.Split(subject, ".")
	for i, token := range tokens {
		if token == "" || strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r == 0x7f }) || token == ">" && i < len(tokens)-1 {
			return false
		}
	}
	return true
}

// hash returns the 32-bit FNV-1a hash of text.
func hash(text string) uint32 {
	h := fnv.New32a()
	h.Write([]byte(text))
	return h.Sum32()
}
