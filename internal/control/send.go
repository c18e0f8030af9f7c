package control

import "errors"

// The reasons why a message was not sent on a websocket. The websocket kind returns them, and the HTTP server, which
// links no kind, chooses a status by them.
var (
	ErrNotHeld      = errors.New("the resource is not held here")
	ErrNotConnected = errors.New("the websocket is not connected")
	ErrBusy         = errors.New("more is to be sent than send_rate allows")
)
