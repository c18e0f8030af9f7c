package server

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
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

// putResource handles PUT of a resource, which creates it or replaces its spec.
func (s *server) putResource(w http.ResponseWriter, r *http.Request) {
	spec, err := readSpec(w, r)
	var result control.PutResult
	if err == nil {
		err = s.queueSpecWrite(r, func(ctx context.Context, key cluster.Key) (err error) {
			result, err = s.Control.PutIf(ctx, key, spec, precondition(r))
			return err
		})
	}
	if err != nil {
		s.writeError(w, err)
		return
	}
	status := http.StatusOK
	if result.Action == control.Added {
		status = http.StatusCreated // without Location, which then is the request's URL
	}
	w.Header().Set("ETag", entityTag(result.Rev))
	s.writeJSON(w, status, result)
}

// deleteResource handles DELETE of a resource, which also removes its saved values.
func (s *server) deleteResource(w http.ResponseWriter, r *http.Request) {
	err := s.queueSpecWrite(r, func(ctx context.Context, key cluster.Key) error {
		return s.Control.RemoveIf(ctx, key, precondition(r))
	})
	if err != nil {
		s.writeError(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// pauseHandler returns the handler that pauses or resumes a resource.
func (s *server) pauseHandler(paused bool) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var result control.PutResult
		err := s.queueSpecWrite(r, func(ctx context.Context, key cluster.Key) (err error) {
			result, err = s.Control.SetPausedIf(ctx, key, paused, precondition(r))
			return err
		})
		if err != nil {
			s.writeError(w, err)
			return
		}
		w.Header().Set("ETag", entityTag(result.Rev))
		s.writeJSON(w, http.StatusOK, result)
	}
}

// queueSpecWrite waits in the queue of the resource that r names, and then calls write. It returns a 429 error if the
// wait times out, and a 404 error for cluster.ErrNoResource.
func (s *server) queueSpecWrite(r *http.Request, write func(context.Context, cluster.Key) error) error {
	key, err := keyWithoutQuery(r)
	if err != nil {
		return err
	}
	queue := s.specWrites[crc32.ChecksumIEEE([]byte(key.String()))%specQueues]
	waiting, stop := context.WithTimeout(r.Context(), specQueueTimeout)
	defer stop()
	if acquireSlot(waiting, queue) != nil {
		return httpError{http.StatusTooManyRequests, "too many writes are waiting for etcd; nothing was changed, try again"}
	}
	defer func() { <-queue }()
	ctx, cancel := context.WithTimeout(r.Context(), specWriteTimeout)
	defer cancel()
	if err = write(ctx, key); errors.Is(err, cluster.ErrNoResource) {
		return s.resourceNotFound(key)
	}
	return err
}

// readSpec reads the body of a PUT. It ignores Content-Type, which curl -d sets to that of a form.
func readSpec(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	if encoding := r.Header.Get("Content-Encoding"); encoding != "" && encoding != "identity" {
		return nil, httpError{http.StatusUnsupportedMediaType, fmt.Sprintf("the body is encoded as %s; send it uncompressed", encoding)}
	}
	spec, err := io.ReadAll(http.MaxBytesReader(w, r.Body, control.MaxSpec))
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return nil, httpError{http.StatusRequestEntityTooLarge, fmt.Sprintf("the spec is larger than %d bytes", control.MaxSpec)}
	} else if err != nil {
		return nil, badRequest("read the body: %v", err)
	}
	return spec, nil
}

// An entity tag, and the value of If-Match or If-None-Match (RFC 9110, 8.8.3 and 13.1).
var (
	tagPattern     = regexp.MustCompile(`(W/)?"[^"]*"`)
	tagListPattern = regexp.MustCompile(`^(\*|[ \t,]*(` + tagPattern.String() + `[ \t]*(,[ \t,]*|$))*)$`)
)

// entityTag returns the ETag of a spec's revision.
func entityTag(rev int64) string { return fmt.Sprintf(`"%d"`, rev) }

// precondition returns the If-Match and If-None-Match of a request, evaluated in the order of RFC 9110, 13.2.2. A
// malformed header fails: ignoring it would make a conditional write unconditional.
func precondition(r *http.Request) control.Precondition {
	return func(rev int64) error {
		tag, state := entityTag(rev), "the resource doesn't exist"
		if rev != 0 {
			state = "the resource exists, and its ETag is " + tag
		}
		for _, name := range []string{"If-Match", "If-None-Match"} {
			list, negated := strings.Join(r.Header.Values(name), ","), name == "If-None-Match"
			tags := tagPattern.FindAllString(list, -1)
			matches := rev != 0 && (list == "*" || slices.Contains(tags, tag) || negated && slices.Contains(tags, "W/"+tag))
			switch {
			case r.Header.Values(name) == nil:
			case !tagListPattern.MatchString(list):
				return httpError{http.StatusPreconditionFailed, name + ` must be * or ETags in double quotes, such as "48190"`}
			case negated && matches && (r.Method == http.MethodGet || r.Method == http.MethodHead):
				return httpError{http.StatusNotModified, state} // net/http drops the body
			case matches == negated:
				return httpError{http.StatusPreconditionFailed, name + " failed: " + state}
			}
		}
		return nil
	}
}
