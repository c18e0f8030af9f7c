// Package sending has the errors of sending a message on a websocket, which the websocket kind and the HTTP server
// share.
package sending

import "errors"

// The reasons why a message was not sent.
var (
	ErrNotHeld      = errors.New("the resource is not held here")
	ErrNotConnected = errors.New("the websocket is not connected")
	ErrBusy         = errors.New("more is to be sent than send_rate allows")
)
