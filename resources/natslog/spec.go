package natslog

import (
	"errors"
	"fmt"
	"hash/fnv"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/natsconn"
)

// Spec is what a resource's spec says of a stream.
type Spec struct {
	natsconn.Target

	Type     string   `json:"type"`
	Stream   string   `json:"stream"`
	Subjects []string `json:"subjects"` // with NATS's wildcards; empty: all of the stream
	Consumer string   `json:"consumer"` // the durable consumer; empty: one is named after the resource
	// MaxAckPending is how many messages may be delivered and not settled; 0: as many as the reader has room for.
	MaxAckPending int    `json:"max_ack_pending" min:"0" max:"1000000"`
	APIPrefix     string `json:"api_prefix"` // of JetStream's API, where an account imports it under another name
	Domain        string `json:"domain"`     // of JetStream, such as that of a leaf node
}

const maxSubjects = 16

// Check says what is wrong with a spec, without looking at files or the network. Its errors name fields as that of
// natsconn.Target does.
func (s *Spec) Check() error {
	errs := []error{
		s.Target.Check(),
		resources.WrongIf(s.Stream == "", "stream", "is missing; name the stream to read, such as ORDERS"),
		resources.WrongIf(s.Stream != "" && !isName(s.Stream), "stream", "is no name of a stream: those have no spaces, dots, slashes, * or >"),
		resources.WrongIf(s.Consumer != "" && !isName(s.Consumer), "consumer", "is no name of a consumer: those have no spaces, dots, slashes, * or >"),
		resources.WrongIf(len(s.Subjects) > maxSubjects, "subjects", fmt.Sprintf("has %d; it may have %d", len(s.Subjects), maxSubjects)),
	}
	if s.APIPrefix != "" && (!isSubject(s.APIPrefix) || strings.ContainsAny(s.APIPrefix, "*>")) {
		errs = append(errs, resources.Wrong("api_prefix", `is no subject; write it like "JS.acme.API"`))
	}
	errs = append(errs,
		resources.WrongIf(s.Domain != "" && !isName(s.Domain), "domain", "is no name of a domain: those have no spaces, dots, slashes, * or >"),
		resources.WrongIf(s.Domain != "" && s.APIPrefix != "", "api_prefix", "is given beside domain; a stream is reached by one of them"),
	)
	for i, subject := range s.Subjects {
		if !isSubject(subject) {
			errs = append(errs, resources.Wrong(fmt.Sprintf("subjects[%d]", i), `is no subject; write it like "orders.eu", "orders.*" or "orders.>"`))
		}
	}
	return errors.Join(errs...)
}

// Name tells streams apart: a position in one means nothing in another.
func (s *Spec) Name() string {
	name := s.URL + "/" + s.Stream
	if s.Domain != "" || s.APIPrefix != "" {
		name += " by " + s.apiPrefix()
	}
	return name
}

// apiPrefix is what the subjects of JetStream's API begin with.
func (s *Spec) apiPrefix() string {
	switch {
	case s.APIPrefix != "":
		return s.APIPrefix + "."
	case s.Domain != "":
		return "$JS." + s.Domain + ".API."
	}
	return jetstream.DefaultAPIPrefix
}

// jetStream returns the client of the API.
func (s *Spec) jetStream(nc *nats.Conn) (jetstream.JetStream, error) {
	return jetstream.NewWithAPIPrefix(nc, s.apiPrefix())
}

// ConsumerFor names the consumer of a resource: the same on every node. What names of consumers can't have is replaced,
// and told apart by a number made of all of it.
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

// maxNameLen is how long the name of a stream or consumer may be.
const maxNameLen = 128

func isName(name string) bool {
	return name != "" && len(name) <= maxNameLen && !strings.ContainsFunc(name, func(r rune) bool {
		return r <= ' ' || r == 0x7f || strings.ContainsRune(`.*>/\`, r)
	})
}

// isSubject tells whether a text is a subject, or a pattern of some.
func isSubject(subject string) bool {
	tokens := strings.Split(subject, ".")
	for i, token := range tokens {
		if token == "" || strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r == 0x7f }) || token == ">" && i < len(tokens)-1 {
			return false
		}
	}
	return true
}

// hash is FNV-1a of 32 bits.
func hash(text string) uint32 {
	h := fnv.New32a()
	h.Write([]byte(text))
	return h.Sum32()
}
