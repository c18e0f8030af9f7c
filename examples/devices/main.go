// Command devices is an HTTP service whose copies each hold some devices. Any copy accepts a request for any device,
// and forwards it to the holder. An unknown device gets 404. A device without a reachable holder, as during a failover,
// gets 503.
//
// Start etcd (or drm dev) and two copies, add a device, and send a command to each copy:
//
//	go run ./examples/devices -listen 127.0.0.1:8001 &
//	go run ./examples/devices -listen 127.0.0.1:8002 &
//	drm put device/lamp '{}'
//	curl -X POST 127.0.0.1:8001/devices/lamp/on 127.0.0.1:8002/devices/lamp/off
//
// The service has no authentication: keep it on a private network.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/drm-cluster/drm"
)

// forwardedHeader marks a request that another copy has forwarded.
const forwardedHeader = "Devices-Forwarded"

var address = flag.String("listen", "127.0.0.1:8001", "host:port to listen on; the other copies must be able to reach it")

func main() {
	flag.Parse()
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	listener, err := net.Listen("tcp", *address)
	if err != nil {
		return err
	}
	node, err := drm.Open(ctx, drm.Options{Address: listener.Addr().String()})
	if err != nil {
		return err
	}
	defer node.Close()
	s := &service{node: node}
	node.HandleFunc("device", s.holdDevice)

	mux := http.NewServeMux()
	mux.HandleFunc("POST /devices/{id}/{command}", s.serveCommand)
	mux.Handle("/", node.Handler()) // other nodes expect drm's API at Options.Address
	server := &http.Server{Handler: mux, ReadTimeout: 10 * time.Second}
	served := make(chan error, 1)
	go func() {
		served <- server.Serve(listener)
		stop() // a copy that can't serve must not hold devices
	}()
	err = node.Run(ctx)
	select {
	case serveErr := <-served:
		return errors.Join(err, serveErr)
	default:
		return errors.Join(err, server.Shutdown(context.Background()))
	}
}

type service struct {
	node *drm.Node
	held sync.Map // device ID to *drm.Resource
}

// holdDevice runs in exactly one process for each device. A real service would keep the device's connection open here.
func (s *service) holdDevice(ctx context.Context, r *drm.Resource) error {
	s.held.Store(r.ID, r)
	defer s.held.Delete(r.ID)
	<-ctx.Done()
	return nil
}

// serveCommand executes a command if this process holds the device, and forwards it otherwise.
func (s *service) serveCommand(w http.ResponseWriter, req *http.Request) {
	id, command := req.PathValue("id"), req.PathValue("command")
	if r, ok := s.held.Load(id); ok && r.(*drm.Resource).Err() == nil {
		fmt.Fprintf(w, "%s: sent %q to %s\n", *address, command, id)
		return
	}
	s.forwardToHolder(w, req, id)
}

func (s *service) forwardToHolder(w http.ResponseWriter, req *http.Request, id string) {
	ctx, cancel := context.WithTimeout(req.Context(), 5*time.Second)
	defer cancel()
	switch status, err := s.node.Get(ctx, "device", id); {
	case errors.Is(err, drm.ErrNotFound):
		http.NotFound(w, req)
	case err != nil:
		replyUnavailable(w, req, err)
	case status.Address == "", req.Header.Get(forwardedHeader) != "":
		// Forward only once: while a device moves, two copies may each take the other for its holder.
		replyUnavailable(w, req, errors.New("the device has no holder, or is moving"))
	default:
		proxy := httputil.ReverseProxy{ErrorHandler: replyUnavailable, Rewrite: func(p *httputil.ProxyRequest) {
			p.SetURL(&url.URL{Scheme: "http", Host: status.Address})
			p.Out.Header.Set(forwardedHeader, "true")
		}}
		proxy.ServeHTTP(w, req.WithContext(ctx))
	}
}

// replyUnavailable asks the client to retry. A holder that died before it replied may have executed the command.
func replyUnavailable(w http.ResponseWriter, _ *http.Request, err error) {
	w.Header().Set("Retry-After", "1")
	http.Error(w, err.Error(), http.StatusServiceUnavailable)
}
