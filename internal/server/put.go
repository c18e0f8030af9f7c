package server

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

const (
	// specQueues is how many specs are written at a time. All writes to one resource wait in the same queue, so that
	// they don't make each other start over.
	specQueues = 128
	// specQueueTimeout is how long a write may wait in its queue, and specWriteTimeout how long it may take after that.
	// Their sum is below writeTimeout.
	specQueueTimeout = 20 * time.Second
	specWriteTimeout = 8 * time.Second
)

// putResource creates a resource or replaces its spec.
func (s *server) putResource(w http.ResponseWriter, r *http.Request) {
	spec, err := readSpec(w, r)
	var result control.PutResult
	if err == nil {
		err = s.queueSpecWrite(w, r, func(ctx context.Context, key cluster.Key) (err error) {
			result, err = s.Control.PutIf(ctx, key, spec, precondition(r))
			return err
		})
	}
	if err != nil {
		s.refuse(w, err)
		return
	}
	status := http.StatusOK
	if result.Action == control.Added {
		status = http.StatusCreated // without Location, which then is the request's URL
	}
	w.Header().Set("ETag", entityTag(result.Rev))
	s.tell(w, status, result)
}

// deleteResource removes a resource and its saved values.
func (s *server) deleteResource(w http.ResponseWriter, r *http.Request) {
	err := s.queueSpecWrite(w, r, func(ctx context.Context, key cluster.Key) error {
		err := s.Control.RemoveIf(ctx, key, precondition(r))
		if errors.Is(err, cluster.ErrNoResource) {
			return s.unknown(key)
		}
		return err
	})
	if err != nil {
		s.refuse(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// queueSpecWrite calls write for the resource that r names, when it is the request's turn.
func (s *server) queueSpecWrite(w http.ResponseWriter, r *http.Request, write func(context.Context, cluster.Key) error) error {
	key, err := keyWithoutQuery(r)
	if err != nil {
		return err
	}
	queue := s.specWrites[crc32.ChecksumIEEE([]byte(key.String()))%specQueues]
	waiting, stop := context.WithTimeout(r.Context(), specQueueTimeout)
	defer stop()
	if take(waiting, queue) != nil {
		w.Header().Set("Retry-After", "1")
		return problem{http.StatusTooManyRequests, "too many writes are waiting for etcd; nothing was changed, try again"}
	}
	defer func() { <-queue }()
	ctx, cancel := context.WithTimeout(r.Context(), specWriteTimeout)
	defer cancel()
	return write(ctx, key)
}

// readSpec reads the body of a PUT. It ignores Content-Type, which curl -d sets to that of a form.
func readSpec(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	if encoding := r.Header.Get("Content-Encoding"); encoding != "" && encoding != "identity" {
		return nil, problem{http.StatusUnsupportedMediaType, fmt.Sprintf("the body is encoded as %s; send it uncompressed", encoding)}
	}
	spec, err := io.ReadAll(http.MaxBytesReader(w, r.Body, control.MaxSpec))
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return nil, problem{http.StatusRequestEntityTooLarge, fmt.Sprintf("the spec is larger than %d bytes", control.MaxSpec)}
	} else if err != nil {
		return nil, badRequest("read the body: %v", err)
	}
	return spec, nil
}
