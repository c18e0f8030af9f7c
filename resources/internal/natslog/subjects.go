package natslog

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"
)

// subjectError means that a message is in the stream, but has a subject that the spec doesn't select.
type subjectError struct{ subject string }

func (e subjectError) Error() string { return "the subject " + e.subject + " is not selected" }

// ExcludedSubject returns the subject of the message.
func (e subjectError) ExcludedSubject() string { return e.subject }

// checkSubject returns a subjectError unless the spec selects subject. A spec that names a consumer and no subjects
// selects those of the consumer. Any goroutine may call it.
func (s *Stream) checkSubject(ctx context.Context, subject string) error {
	filters := s.spec.Subjects
	if len(filters) == 0 && s.spec.Consumer != "" {
		switch _, info, err := s.lookupConsumer(ctx); {
		case err == nil:
			filters = filterSubjects(info.Config)
		case !errors.Is(err, jetstream.ErrConsumerNotFound): // a missing consumer is created for the whole stream
			return err
		}
	}
	if !includesSubject(filters, subject) {
		return subjectError{subject}
	}
	return nil
}

// includesSubject reports whether subject matches one of filters, which may have wildcards. No filters match all.
func includesSubject(filters []string, subject string) bool {
	return len(filters) == 0 || slices.ContainsFunc(filters, func(filter string) bool {
		token, rest, hasMore := "", subject, true
		for want := range strings.SplitSeq(filter, ".") {
			if !hasMore || want == ">" {
				return hasMore
			}
			if token, rest, hasMore = strings.Cut(rest, "."); want != "*" && want != token {
				return false
			}
		}
		return !hasMore
	})
}
