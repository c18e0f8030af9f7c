package control

import (
	"errors"
	"time"
)

// The reasons why a message was not sent on a websocket. The websocket kind returns them, and the HTTP server, which
// links no kind, chooses a status by them.
var (
	ErrNotHeld      = errors.New("the resource is not held here")
	ErrNotConnected = errors.New("the websocket is not connected")
	ErrBusy         = errors.New("more is to be sent than send_rate allows")
)

// Token is the access token of a resource's login.
type Token struct {
	Value  string    `json:"access_token"`
	Expiry time.Time `json:"expires_at,omitzero"` // zero if neither the server nor the spec states it
}

// The reasons, besides ErrNotHeld and a failed login, why a resource has no Token.
var (
	ErrNoLogin      = errors.New("it has no login; only an auth of the type login or oauth2_client_credentials has a token to return")
	ErrRefreshToken = errors.New("its access token is or contains a refresh token, which only drm may use; check auth.token")
)
