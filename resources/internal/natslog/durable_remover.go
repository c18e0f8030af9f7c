package natslog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/internal/natsconn"
)

// ErrNeeded is what the confirm function of Remove returns if the webhook may need its consumer again.
var ErrNeeded = errors.New("the consumer may be needed again")

// Remover deletes consumers. It reads the specs of webhooks at most once, so it serves one round of deletions. It is
// safe for concurrent use.
type Remover struct {
	Conns     *natsconn.Conns
	Store     state.Store
	Logger    *slog.Logger
	Successor *Stream // the stream that the webhook reads now, if any

	once      sync.Once
	logins    map[string]map[string]any // the "auth" of existing webhooks, by identifyLogin
	loginsErr error
}

// Remove deletes the consumer r of the webhook k, unless the user has named or created it, or another reader has it.
// It calls confirm just before. It logs the outcome, and for a failure the command that deletes the consumer.
func (m *Remover) Remove(ctx context.Context, k cluster.Key, r ConsumerRecord, confirm func() error) error {
	if r.Source.Consumer != "" {
		return nil
	}
	log := m.Logger.With("kind", k.Kind, "resource", k.ID, "url", r.Source.URL, "stream", r.Source.Stream, "consumer", r.Consumer)
	deleted, err := m.releaseConsumer(ctx, k, r, confirm)
	isMissing := errors.Is(err, jetstream.ErrConsumerNotFound) || errors.Is(err, jetstream.ErrStreamNotFound)
	switch {
	case deleted:
		log.Info("deleted a JetStream consumer that its webhook no longer needs")
	case err == nil:
		log.Info("kept a JetStream consumer, because it has another owner or is still in use")
	case isMissing:
		return nil
	case ctx.Err() == nil && !errors.Is(err, ErrNeeded):
		level := slog.LevelWarn
		if r.Attempts+1 >= MaxRemovalAttempts {
			level = slog.LevelError // errors have no rate limit, so that every consumer is named
		}
		log.Log(ctx, level, "a JetStream consumer can't be deleted", "attempts_left", max(MaxRemovalAttempts-r.Attempts-1, 0), "err", err,
			"hint", fmt.Sprintf("unless another cluster uses it, run: nats consumer rm %s %s", r.Source.Stream, r.Consumer))
	}
	return err
}

// releaseConsumer connects to the server of r, and calls natslog.Stream.ReleaseConsumer.
func (m *Remover) releaseConsumer(ctx context.Context, k cluster.Key, r ConsumerRecord, confirm func() error) (deleted bool, err error) {
	if r.LacksSecret {
		if r.Source.Auth, err = m.findLogin(ctx, k.Kind, r.Source); err != nil {
			return false, err
		}
	}
	raw, err := json.Marshal(r.Source)
	if err != nil {
		return false, err
	}
	spec := &Spec{}
	if err := specs.Decode(raw, spec, spec.Check); err != nil && !cluster.IsTolerated(err) {
		return false, err
	}
	stream := Open(spec, Options{Conns: m.Conns, Consumer: r.Consumer})
	defer stream.Close()
	return stream.ReleaseConsumer(ctx, r.Owner, m.Successor, confirm)
}

// findLogin returns the "auth" of an existing resource of a kind that has the server and the user of s.
func (m *Remover) findLogin(ctx context.Context, kind string, s source) (map[string]any, error) {
	m.once.Do(func() {
		m.logins = map[string]map[string]any{}
		m.loginsErr = m.Store.List(ctx, lease.Range{Below: cluster.ResourcePath(cluster.Key{Kind: kind})}, func(b cluster.Batch) error {
			for _, rec := range b.Records {
				if other, ok := parseSource(rec.Value); ok && other.identifyLogin() != "" {
					m.logins[other.identifyLogin()] = other.Auth
				}
			}
			return nil
		})
	})
	if auth := m.logins[s.identifyLogin()]; auth != nil || m.loginsErr != nil {
		return auth, m.loginsErr
	}
	return nil, errors.New("source.auth had a literal secret, which drm doesn't keep; use from_env or from_file")
}
