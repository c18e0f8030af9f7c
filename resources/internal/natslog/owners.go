package natslog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/resources/internal/fence"
)

// ownerPrefix begins the metadata keys that list the readers of a consumer that drm created. Webhooks of two clusters
// may have the same id, and thus the same consumer. Servers before 2.10 store no metadata.
const ownerPrefix = "drm.owner."

// addOwner lists the reader in c, and reports whether that has changed c. A spec that names the consumer adds a key
// that is never removed.
func (s *Stream) addOwner(nc *nats.Conn, c *jetstream.ConsumerConfig) bool {
	owner := s.owner
	if s.spec.Consumer != "" {
		owner = "named"
	}
	if owner == "" || c.Metadata[ownerPrefix+owner] != "" || strings.HasPrefix(nc.ConnectedServerVersion(), "2.9.") {
		return false
	}
	all := map[string]string{ownerPrefix + owner: "true"}
	maps.Copy(all, c.Metadata)
	c.Metadata = all
	return true
}

// lookupConsumer waits for the connection and fetches the consumer's info. Any goroutine may call it.
func (s *Stream) lookupConsumer(ctx context.Context) (jetstream.JetStream, *jetstream.ConsumerInfo, error) {
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()
	nc, err := s.conn.Get(ctx)
	if err != nil {
		return nil, nil, err
	}
	js, err := s.spec.jetStream(nc)
	if err != nil {
		return nil, nil, err
	}
	c, err := js.Consumer(ctx, s.spec.Stream, s.consumer)
	if err != nil {
		return nil, nil, fmt.Errorf("inspect consumer %s of stream %s: %w", s.consumer, s.spec.Stream, fence.PreferCause(ctx, err))
	}
	return js, c.CachedInfo(), nil
}

// ReleaseConsumer removes owner from the consumer, and deletes the consumer if drm created it and no other reader has
// it. confirm is called just before the change, which an error from it prevents. successor, unless it is nil, is what
// the owner reads now: it may reach the same consumer by another URL. A missing stream or consumer is an error.
func (s *Stream) ReleaseConsumer(ctx context.Context, owner string, successor *Stream, confirm func() error) (deleted bool, err error) {
	err = s.runUntilRefused(ctx, func(ctx context.Context) error {
		js, info, err := s.lookupConsumer(ctx)
		if err != nil || info.Config.Description != ownerMarker {
			return err
		}
		if successor != nil {
			_, current, err := successor.lookupConsumer(ctx)
			if err != nil || current.Stream == info.Stream && current.Name == info.Name && current.Created.Equal(info.Created) {
				return err
			}
		}
		if err := confirm(); err != nil {
			return err
		}
		ctx, cancel := withRequestTimeout(ctx)
		defer cancel()
		deleted, err = removeOwner(ctx, js, info, owner)
		return fence.PreferCause(ctx, err)
	})
	return deleted, err
}

// removeOwner removes owner from a consumer's metadata, or deletes the consumer if it lists no other.
func removeOwner(ctx context.Context, js jetstream.JetStream, c *jetstream.ConsumerInfo, owner string) (deleted bool, err error) {
	delete(c.Config.Metadata, ownerPrefix+owner)
	for key := range c.Config.Metadata {
		if strings.HasPrefix(key, ownerPrefix) {
			_, err := js.UpdateConsumer(ctx, c.Stream, c.Config)
			return false, err
		}
	}
	if c.NumWaiting > 0 {
		return false, errors.New("another client is reading from the consumer")
	}
	err = js.DeleteConsumer(ctx, c.Stream, c.Name)
	return err == nil, err
}
