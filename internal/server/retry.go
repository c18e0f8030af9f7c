package server

import (
	"context"
	"net/http"
	"time"
)

// retryTimeout is how long a retry may take: it may wait for the holder of a webhook.
const retryTimeout = 15 * time.Second

// retry has a resource tried again, whichever node holds it.
func (s *server) retry(r *http.Request) (any, error) {
	key, err := keyWithoutQuery(r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), retryTimeout)
	defer cancel()
	return s.Control.Retry(ctx, key)
}
