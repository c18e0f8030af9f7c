package cluster

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
)

// From one node, a provider that is down looks like a fault of that node. So each node publishes signatures of its
// failures, and no resource is tried on a node that has the same failure already.
const (
	// failureSettles is how long a failure must have lasted here before other nodes are expected to have published it.
	failureSettles = 3 * time.Second
	// failureLingers is how long a signature stays published after its last failure. When a provider comes back, some
	// resources are still waiting out their backoff.
	failureLingers = 2 * restartMost
	// failuresCached is for how long the signatures of other nodes are used before they are read again.
	failuresCached = 5 * time.Second
	// failuresMost is how many signatures a node publishes. It takes the lowest, so that all nodes take the same.
	failuresMost = 1000
)

// failuresPath is where a node publishes its signatures, on its node lease.
func failuresPath(node string) string { return "trials/" + node }

// signature identifies a failure by the resource's kind, the host of its url, and the constant words of the error.
type signature uint32

// publishedFailures is the value at failuresPath.
type publishedFailures struct {
	Signatures []signature `json:"signatures"` // in ascending order
}

var (
	urlHost = regexp.MustCompile(`://(?:[^/?#]*@)?([^/?#]*)`)
	// variableWord matches the words that differ between two errors with one cause: addresses, paths, times and ids.
	variableWord = regexp.MustCompile(`\S*[0-9/]\S*`)
)

func signatureOf(key Key, spec json.RawMessage, failure string) signature {
	var fields struct {
		URL string `json:"url"`
	}
	_ = json.Unmarshal(spec, &fields) // a spec without a url has no host
	host := ""
	if found := urlHost.FindStringSubmatch(fields.URL); found != nil {
		host = found[1]
	}
	words := strings.FieldsFunc(variableWord.ReplaceAllString(failure, ""), func(r rune) bool { return r == ':' || !idRune(r) })
	words = slices.DeleteFunc(words, func(word string) bool { return word == key.ID })
	return signature(xxhash.Sum64String(key.Kind + " " + host + " " + strings.Join(words, " ")))
}

// failures holds the signatures of this node's failures, and those last read of other nodes.
type failures struct {
	own     map[signature]failureSpan
	changed bool // own has other signatures than were published
	writing bool

	others  map[string][]signature // by node
	readAt  Instant                // when others were asked for
	reading int                    // requests under way
}

// failureSpan is when a failure was first and last seen.
type failureSpan struct{ first, last Instant }

// noteFailure records the signature of a hold's failure, if it has failed on this node. An error that came with the
// resource from its last holder doesn't count.
func (l *Loop) noteFailure(h *hold, now Instant) {
	if h.trouble == &noTrouble {
		return
	}
	if attempts, failing := h.failing(); !failing || attempts < 1 {
		return
	}
	t, f := h.trouble, &l.failures
	if text := noted(h.condition().Err); text != t.signed {
		t.signed, t.signature = text, signatureOf(h.key, h.spec, text)
	}
	span, known := f.own[t.signature]
	if !known {
		span.first, f.changed = now, true
	}
	span.last = now
	f.own[t.signature] = span
}

// publishFailures writes this node's signatures if they have changed.
func (l *Loop) publishFailures(now Instant) {
	f := &l.failures
	for s, span := range f.own {
		if now.Sub(span.last) > failureLingers {
			delete(f.own, s)
			f.changed = true
		}
	}
	if !f.changed || f.writing || !l.registered {
		return
	}
	all := slices.Sorted(maps.Keys(f.own))
	value, _ := json.Marshal(publishedFailures{all[:min(len(all), failuresMost)]}) // numbers always encode
	f.changed, f.writing = false, true
	l.post(request{
		op: Op{Path: failuresPath(l.cfg.Self.ID), Value: value, Lease: l.nodeLease().id},
		then: func(res Result, _ Answer, _ error) {
			f.changed, f.writing = f.changed || !res.Done, false
		},
	})
}

// sharingNodes returns the other nodes that have the same failure as a hold. If that is not known yet, it asks the
// store and returns false.
func (l *Loop) sharingNodes(h *hold, now Instant) (nodes []string, known bool) {
	f, s := &l.failures, h.trouble.signature
	settled := f.own[s].first.Add(failureSettles)
	if now < settled || f.reading > 0 {
		return nil, false
	}
	if f.readAt < settled || now.Sub(f.readAt) > failuresCached {
		l.readFailures(now)
		return nil, false
	}
	for node, signatures := range f.others {
		if _, shared := slices.BinarySearch(signatures, s); shared {
			nodes = append(nodes, node)
		}
	}
	return nodes, true
}

// readFailures reads the signatures of all other nodes. A node of an earlier version publishes none.
func (l *Loop) readFailures(now Instant) {
	f := &l.failures
	f.others, f.readAt = map[string][]signature{}, now
	for _, p := range l.view.members {
		if p.id == l.cfg.Self.ID {
			continue
		}
		f.reading++
		l.post(request{
			op: Op{Read: []string{failuresPath(p.id)}},
			then: func(res Result, _ Answer, err error) {
				f.reading--
				var published publishedFailures
				if err != nil {
					f.readAt = 0
				} else if json.Unmarshal(res.Read[0].Value, &published) == nil {
					f.others[p.id] = published.Signatures
				}
			},
		})
	}
}
