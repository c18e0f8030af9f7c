package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/drm-cluster/drm"
)

const (
	// maxLogins limits the concurrent logins of one process. drm starts all handlers at once: without a limit their
	// requests time out in the provider's queue, and the retries keep that queue full. The provider must be able to
	// answer maxLogins requests from each of your processes well within requestTimeout.
	maxLogins = 16
	// requestTimeout limits each request of a login, and so the time for which a tenant that hangs keeps its place.
	// Places are given in order of arrival, and a retry queues at the back. So each maxLogins tenants whose requests
	// hang delay a healthy tenant's login by one requestTimeout, and can't starve it.
	requestTimeout = 10 * time.Second
)

// logIn waits for a place, refreshes the tenant's token and opens its stream, which lasts until ctx ends. The wait has
// no timeout, because it is no failure. If the stream doesn't open in time, logIn calls cancel, which must end ctx.
func (s *service) logIn(ctx context.Context, cancel context.CancelCauseFunc, r *drm.Resource, t tenant) (io.ReadCloser, error) {
	r.Report("waiting", nil)
	select {
	case s.logins <- struct{}{}:
		defer func() { <-s.logins }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	r.Report("connecting", nil)

	var cursor string
	if err := r.Load(ctx, "cursor", &cursor); err != nil {
		return nil, err
	}
	header := http.Header{"Last-Event-Id": {cursor}}
	if t.TokenURL != "" {
		access, err := s.refreshToken(ctx, r, t)
		if err != nil {
			return nil, err
		}
		header.Set("Authorization", "Bearer "+access)
	}
	// A context with a timeout would also end the open stream.
	timeout := time.AfterFunc(requestTimeout, func() { cancel(fmt.Errorf("no response within %v", requestTimeout)) })
	defer timeout.Stop()
	resp, err := s.fetchURL(ctx, t.URL, header)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

// fetchURL sends a GET request. Any status but 200 is an error.
func (s *service) fetchURL(ctx context.Context, target string, header http.Header) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return nil, err
	}
	req.Header = header
	resp, err := s.client.Do(req)
	if err != nil || resp.StatusCode == http.StatusOK {
		return resp, err
	}
	defer resp.Body.Close()
	return nil, newStatusError("get "+req.URL.Path, resp)
}

// newStatusError returns the error for a response that refuses an action. It carries the server's Retry-After delay.
func newStatusError(action string, resp *http.Response) error {
	err := fmt.Errorf("%s: %s", action, resp.Status)
	if seconds, _ := strconv.Atoi(resp.Header.Get("Retry-After")); seconds > 0 {
		return drm.RetryAfter(time.Duration(seconds)*time.Second, err)
	}
	return err
}
