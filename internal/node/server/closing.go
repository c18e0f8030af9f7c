package server

import (
	"context"
	"net/http"
	"sync"
)

// shutdowns notices the shutdown of each http.Server that serves one handler. It is safe for concurrent use.
type shutdowns struct {
	mu       sync.Mutex
	byServer map[*http.Server]context.Context // entries stay, because a server can't unregister a function
}

// watchServer returns a context that ends when the server of a request begins to shut down.
//
// An http.Server doesn't report a shutdown that has begun already. If its first stream arrives at that very moment,
// only Options.Lifetime or the closing of the connection ends the stream.
func (s *shutdowns) watchServer(request context.Context) context.Context {
	server, ok := request.Value(http.ServerContextKey).(*http.Server)
	if !ok {
		return context.Background()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byServer[server] == nil {
		serving, cancel := context.WithCancel(context.Background())
		server.RegisterOnShutdown(cancel)
		s.byServer[server] = serving
	}
	return s.byServer[server]
}

// untilClosing returns a child of a request's context that is also cancelled when the node ends or the HTTP server
// begins to shut down. Each response that waits for events uses it, because http.Server.Shutdown cancels no request.
func (s *server) untilClosing(request context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(request)
	stopForServer := context.AfterFunc(s.shutdowns.watchServer(request), cancel)
	stopForNode := context.AfterFunc(s.Lifetime, cancel)
	return ctx, func() { stopForServer(); stopForNode(); cancel() }
}

// streamHandler returns a handler that calls serve with a context from untilClosing. It refuses a stream once the node
// has ended.
func (s *server) streamHandler(serve http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := context.Cause(s.Lifetime); err != nil {
			s.writeError(w, err)
			return
		}
		ctx, cancel := s.untilClosing(r.Context())
		defer cancel()
		serve(w, r.WithContext(ctx))
	}
}
