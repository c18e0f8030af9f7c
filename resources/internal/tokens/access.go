package tokens

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"
)

// suspicionInterval is the least time between two tokens that one Client drops on suspicion.
const suspicionInterval = 5 * time.Minute

// Client is the use of a Cache for the requests to one server. It may be used concurrently.
type Client struct {
	*Cache
	suspectedAt atomic.Int64 // Unix time at which Access.Suspect last dropped a token
}

// Access is the access token of a request, through which the caller reports what the server made of it. The zero Access
// belongs to a request without a token, and its methods do nothing.
type Access struct {
	Value  string
	Client *Client
	// End is shortly before the server stops accepting the token. It is zero if neither the server nor the spec says
	// when that is.
	End time.Time
}

// Reject drops a token that the server has certainly refused, so that neither this nor a later holder uses it again.
func (a Access) Reject(ctx context.Context) {
	if a.Client != nil {
		a.Client.Invalidate(ctx, a.Value)
	}
}

// Suspect drops a token that the server may have refused, and reports whether it did. The failure may have a cause that
// no login cures, and servers lock accounts that log in too often, so that happens only once in suspicionInterval.
func (a Access) Suspect(ctx context.Context) (dropped bool) {
	c := a.Client
	if c == nil || time.Since(time.Unix(c.suspectedAt.Load(), 0)) < suspicionInterval || !c.Invalidate(ctx, a.Value) {
		return false
	}
	c.suspectedAt.Store(time.Now().Unix())
	c.hastenRefresh(a.Value)
	return true
}

// ReportStatus calls Reject or Suspect if the HTTP status of a failed request calls for it. A 403 may mean a revoked
// token or a missing permission, and a temporary redirect may lead to a login page.
func (a Access) ReportStatus(ctx context.Context, status int) {
	switch status {
	case http.StatusUnauthorized:
		a.Reject(ctx)
	case http.StatusForbidden, http.StatusFound, http.StatusSeeOther, http.StatusTemporaryRedirect:
		a.Suspect(ctx)
	}
}
