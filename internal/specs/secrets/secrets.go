// Package secrets removes a resource's secrets from the text that leaves its run. Many servers quote the URL or the
// token in an error, and the error goes to the status, the log, notices, gaps and dead letters.
//
// A server's text has too many ways into an error to catch them all: responses, close reasons, Redis and NATS errors,
// and whatever a parser quotes. It has few ways out of a run, and each of them calls Set.Hide. Messages are data, and
// are never changed.
package secrets

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/text"
)

// generations is how many values of one secret are remembered. A server may quote a value that has just been replaced.
const generations = 3

// recentValues holds the latest values of secrets that change, oldest first. The zero value is empty.
type recentValues[K comparable] struct {
	mu      sync.Mutex
	values  map[K][][]string
	changes atomic.Int64 // of values
}

// add records values as the latest generation of key, unless they are that already.
func (r *recentValues[K]) add(key K, values ...string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	known := r.values[key]
	if len(values) == 0 || len(known) > 0 && slices.Equal(known[len(known)-1], values) {
		return
	}
	if r.values == nil {
		r.values = map[K][][]string{}
	}
	r.values[key] = append(slices.Clone(known[max(0, len(known)+1-generations):]), slices.Clone(values))
	r.changes.Add(1)
}

// referenced holds what this process has read from variables and files. Hide therefore reads no file, and can't be used
// to test guesses of a variable that no spec may read.
var referenced recentValues[mask.Reference]

// RecordRead records the value that was read for a reference.
func RecordRead(from mask.Reference, value string) { referenced.add(from, value) }

// Set holds the secrets of one run: those that its spec contains or refers to, and those that servers have issued. It
// may be used concurrently. A nil Set is empty.
type Set struct {
	mu          sync.Mutex
	spec        []byte
	isParsed    bool // into literals and references, which most runs never need
	literals    []string
	references  []mask.Reference
	credentials *string // the result of HashCredentials; nil before

	last   atomic.Pointer[hiddenText] // a failing resource shows and logs one error several times in each attempt
	issued recentValues[any]
}

// hiddenText is a result of Hide.
type hiddenText struct {
	text, hidden string
	changes      int64 // of all secrets until then, or exempt
}

// exempt marks a hiddenText that holds whatever the secrets are.
const exempt = -1

// NewSet returns the Set of a run with the given spec.
func NewSet(spec []byte) *Set { return &Set{spec: spec} }

// Add records secrets that are not in the spec, such as an access token. They replace older ones with the same
// comparable key, of which a run must have few.
func (s *Set) Add(key any, values ...string) {
	if s != nil {
		s.issued.add(key, values...)
	}
}

// AddFrom is Add for whatever may be a secret in a URL, a message or a response.
func (s *Set) AddFrom(key any, text string) {
	values, _ := mask.ListSecrets(text)
	s.Add(key, values...)
}

// Exempt lets the next calls of Hide skip text, which must be drm's own words. A failover then needn't parse each spec
// only for the reason of its gap.
func (s *Set) Exempt(text string) { s.last.Store(&hiddenText{text, text, exempt}) }

// listValues returns all secrets.
func (s *Set) listValues() []string {
	s.mu.Lock()
	if !s.isParsed && s.spec != nil {
		s.literals, s.references = mask.ListSecrets(string(text.OrBytes(s.spec)))
		s.isParsed = true
	}
	s.mu.Unlock()
	all := [][]string{s.literals}
	referenced.mu.Lock()
	for _, reference := range s.references {
		all = append(all, referenced.values[reference]...)
	}
	referenced.mu.Unlock()
	s.issued.mu.Lock()
	defer s.issued.mu.Unlock()
	for _, values := range s.issued.values {
		all = append(all, values...)
	}
	return slices.Concat(all...)
}

// Hide returns text with the secrets masked, in any encoding that mask.Values knows.
func (s *Set) Hide(text string) string {
	if s == nil || text == "" {
		return text
	}
	changes, last := s.issued.changes.Load()+referenced.changes.Load(), s.last.Load()
	if last == nil || last.text != text || last.changes != changes && last.changes != exempt {
		last = &hiddenText{text, mask.Values(text, s.listValues()), changes}
		s.last.Store(last)
	}
	return last.hidden
}

// HideError returns an error that wraps err, and whose text has passed Hide. That is err itself if it shows no secret.
func (s *Set) HideError(err error) error {
	if err == nil {
		return nil
	}
	text := err.Error()
	if hidden := s.Hide(text); hidden != text {
		return &hiddenError{hidden, err}
	}
	return err
}

// HideResult is HideError for the result of a run with the context ctx. It doesn't parse the spec for a result that
// only says why the run was stopped: at 0.1 ms each, 10,000 runs that are fenced together would use up their second to
// stop.
func (s *Set) HideResult(ctx context.Context, result error) error {
	if cause := context.Cause(ctx); cause != nil && result != nil && result.Error() == cause.Error() {
		return result
	}
	return s.HideError(result)
}

type hiddenError struct {
	text string
	err  error
}

func (e *hiddenError) Error() string { return e.text }
func (e *hiddenError) Unwrap() error { return e.err }

// HideArgs applies HideError to the errors among the arguments of a log line, and returns args.
func (s *Set) HideArgs(args []any) []any {
	for i, arg := range args {
		if err, ok := arg.(error); ok {
			args[i] = s.HideError(err)
		}
	}
	return args
}
