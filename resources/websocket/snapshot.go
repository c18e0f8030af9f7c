package websocket

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
)

// A snapshot is the response to an entry of subscribe_http that has "deliver". It is requested once the subscriptions
// are sent, so that each change is in it or in a later message. Those messages wait in the socket meanwhile:
//
//	handshake ─▶ subscribe ─▶ request the snapshot ─▶ connected ─▶ gap ─▶ snapshot ─▶ messages since the subscription
//
// On a resumed connection, the server's first messages show whether there is a gap (evidence.go). The snapshot waits
// for that, for at most pipeline.QuietWait.

// snapshots holds the items of a connection's snapshots until they are queued.
type snapshots struct {
	batches []pipeline.Batch
	dueAt   time.Time // the end of the wait for evidence
}

// hasSnapshot reports whether an entry of subscribe_http is delivered.
func (s *spec) hasSnapshot() bool {
	return slices.ContainsFunc(s.Requests, func(r subscribeRequest) bool { return r.Deliver })
}

// inheritCredentials gives a snapshot without an auth of its own the auth, headers and tls with which the socket
// connects, or else those of url_from. The request's own headers and tls take precedence.
func (r *subscribeRequest) inheritCredentials(s *spec) {
	if !r.Deliver || r.hasOwnAuth {
		return
	}
	from := &httpCall{Auth: s.Auth, TLS: s.TLS, Headers: s.Headers}
	if s.URLFrom != nil && !hasAuth(&s.Auth) {
		from = &s.URLFrom.httpCall
	}
	own := r.Headers
	r.Headers = placeholder.Headers[sendEnv]{}
	for _, headers := range []placeholder.Headers[sendEnv]{from.Headers, own} {
		for name, value := range headers {
			r.Headers[http.CanonicalHeaderKey(name)] = value
		}
	}
	r.Auth, r.TLS, r.Secrets = from.Auth, cmp.Or(r.TLS, from.TLS), mergeSecrets(from.Secrets, r.Secrets)
	if from.Auth.NeedsToken() && from.TLS.CertFile != "" { // a token belongs to the certificate of its login
		r.TLS.CertFile, r.TLS.KeyFile = from.TLS.CertFile, from.TLS.KeyFile
	}
}

// fetchSnapshots requests the snapshots with values in their placeholders, and keeps their items for queueSnapshots.
func (s *session) fetchSnapshots(values exprEnv) error {
	var batches []pipeline.Batch
	held := 0
	for i := range s.spec.Requests {
		r := &s.spec.Requests[i]
		if !r.Deliver {
			continue
		}
		if err := s.awaitRoom(held + footprint.LargeBody); err != nil { // its size is not known yet
			return err
		}
		run := s.env.Sample
		isMadeUp := run != nil && len(run.Samples) == 0
		result, cause := s.callWhileConnecting(fmt.Sprintf("subscribe_http[%d]", i), &r.httpCall, s.httpClients.subscribe[i], values)
		held += len(result.body)
		switch s.feed.Hold(held); {
		case cause != nil:
			cause.isOfSnapshot = true
			return cause
		case isMadeUp:
			run.Warn(errors.New("no sample answers a request with deliver; to try a response, save it with curl -i and add it as another sample"))
		case len(result.body) > 0:
			m := received{data: text.OrBytes(result.body), text: true, values: exprEnv{Resume: s.resume.values()}, endTurn: func() {}}
			if s.spec.NeedsData() {
				s.parseMessage(&m)
			}
			s.feed.CountMessage()
			s.feed.RecordMessage(time.Now(), "", m.data)
			batches = append(batches, s.makeItems(nil, &m))
		}
	}
	s.waitingSince = time.Now()
	s.snapshots = &snapshots{batches, s.waitingSince.Add(pipeline.QuietWait)}
	return nil
}

// queueSnapshots queues the open gap and then the snapshots, unless they wait for evidence. The caller holds s.stepMu.
func (s *session) queueSnapshots() error {
	waiting := s.snapshots
	if waiting == nil || s.evidence.awaited && time.Now().Before(waiting.dueAt) {
		return nil
	}
	s.snapshots, s.evidence.awaited = nil, false
	if s.gap != nil {
		s.endGap()
	}
	for i := range waiting.batches {
		if _, err := s.feed.Queue(&waiting.batches[i]); err != nil {
			return err
		}
	}
	return nil
}

// renewSnapshot ends the connection after the sink has got messages out of order, so that a snapshot corrects its state.
// Without a connection, the next one does that anyway.
func (sock *socket) renewSnapshot() {
	if s := sock.live.Load(); s != nil {
		s.abort(newFailure(pipeline.RetryBackoff, "the sink has accepted a rejected message after a later one, so it gets a new snapshot"))
	}
}

// nextAt returns when queueSnapshots stops waiting, or the zero time. w may be nil.
func (w *snapshots) nextAt() time.Time {
	if w == nil {
		return time.Time{}
	}
	return w.dueAt
}
