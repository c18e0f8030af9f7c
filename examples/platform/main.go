// Command platform keeps a websocket open for each customer's account, publishes what arrives, and calls each
// subscriber's webhook once per event. Connections and webhooks are spread over all running copies, and fail over.
//
// Run each of these in a terminal of its own, and ignore the warning that node-1 has no Receive callback:
//
//	drm dev --nodes 1    # etcd, and a provider that sends a tick every second
//	drm receive --secret whsec_LxQtXnhGFa/lkwFMZ5ptKDX7fVO4ePVa
//	go run ./examples/platform -loopback -listen 127.0.0.1:8001
//	go run ./examples/platform -loopback -listen 127.0.0.1:8002
//
// Then add a subscriber, and link an account. DELETE on the same paths undoes each.
//
//	curl -X PUT 127.0.0.1:8001/accounts/acme/subscribers/crm -d '{"url": "http://127.0.0.1:9000/",
//	  "probe": "http://127.0.0.1:9000/seen/{id}", "secret": "whsec_LxQtXnhGFa/lkwFMZ5ptKDX7fVO4ePVa"}'
//	curl -X PUT 127.0.0.1:8002/accounts/acme -d '{"token": "the-customers-token"}'
//
// An event arrives once, also if a copy dies, given a provider that replays from the cursor, an id in each message, and
// a subscriber that answers probes. If your provider can't replay, remove resume from newAccountSpec. Put your own code
// into publishMessage; main_test.go checks it in memory.
//
// The HTTP API has no authentication: keep it behind your own. Drop -loopback in production, so that a subscriber's URL
// can reach only public addresses.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"log"
	"net/http"
	"os"
	"os/signal"
	"path"
	"syscall"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/kinds"
)

var (
	address  = flag.String("listen", "127.0.0.1:8001", "host:port of the HTTP API")
	provider = flag.String("provider", "ws://127.0.0.1:7375", "URL of the provider's websockets")
	loopback = flag.Bool("loopback", false, "allow a provider and subscribers on this machine")
)

func main() {
	flag.Parse()
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	node, err := drm.Open(ctx, drm.Options{})
	if err != nil {
		return err
	}
	defer node.Close()
	p := platform{node}
	kinds.Add(node, kinds.Options{Receive: p.publishMessage, AllowLoopback: *loopback})

	mux := http.NewServeMux()
	mux.Handle("PUT /accounts/{account}", p.servePut("websocket", newAccountSpec))
	mux.Handle("DELETE /accounts/{account}", p.serveDelete("websocket"))
	mux.Handle("PUT /accounts/{account}/subscribers/{name}", p.servePut("webhook", newSubscriberSpec))
	mux.Handle("DELETE /accounts/{account}/subscribers/{name}", p.serveDelete("webhook"))
	mux.Handle("/", node.Probes()) // health checks and metrics
	server := &http.Server{Addr: *address, Handler: mux, ReadTimeout: 10 * time.Second}
	go func() { log.Fatal(server.ListenAndServe()) }()
	return node.Run(ctx)
}

type platform struct{ node *drm.Node }

type object = map[string]any

// form is the body of a PUT. It has only strings, because an object in a spec could name a file or variable of ours.
type form struct{ Token, URL, Probe, Secret string }

// newAccountSpec describes an account's connection. This provider identifies each message by its tick, and replays
// the messages after a given tick.
func newAccountSpec(account string, f form) object {
	return object{
		"url":    *provider + "/" + account + "?after=${resume.tick ?? ''}",
		"auth":   object{"type": "bearer", "token": f.Token},
		"id":     "data.tick",
		"resume": object{"capture": object{"tick": "data.tick"}, "max_age": "24h"},
		"sink":   object{"type": "receive"}, // calls publishMessage
	}
}

// publishMessage publishes a message, or a gap, to its account's topic. After a failover some messages arrive again.
// Their events have the same ids as before, so Publish ignores them.
func (p platform) publishMessage(ctx context.Context, m kinds.Message) error {
	account := path.Base(m.Source)
	event := events.Event{Topic: "accounts." + account, Type: m.Type, Subject: account, Data: m.Data}
	event.SetID(account + "/" + m.ID)
	_, err := p.node.Publish(ctx, event)
	if errors.Is(err, events.ErrInvalid) || errors.Is(err, events.ErrTooLarge) || errors.Is(err, events.ErrConflict) {
		return drm.Permanent(err) // a retry can't help; drm reports the message as lost
	}
	return err
}

// newSubscriberSpec describes a webhook for an account's events. If a copy dies during a call, the next one asks the
// subscriber's probe URL whether the event has arrived.
func newSubscriberSpec(account string, f form) object {
	return object{
		"url":      f.URL,
		"topics":   []string{"accounts." + account},
		"signing":  object{"keys": []object{{"secret": f.Secret}}},
		"in_doubt": "probe",
		"probe":    object{"url": f.Probe},
	}
}

// servePut stores a resource, which one of the copies then runs.
func (p platform) servePut(kind string, newSpec func(string, form) object) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var f form
		account, id := r.PathValue("account"), readID(r)
		err := json.NewDecoder(r.Body).Decode(&f)
		spec, _ := json.Marshal(newSpec(account, f)) // strings always encode
		if err := cmp.Or(err, events.CheckTopic("accounts."+account), drm.CheckID(id), kinds.Check(kind, spec)); err != nil {
			http.Error(w, "invalid request: "+err.Error(), http.StatusBadRequest)
		} else if err := p.node.Put(r.Context(), kind, id, spec); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	}
}

func (p platform) serveDelete(kind string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if drm.CheckID(readID(r)) != nil {
			http.NotFound(w, r)
		} else if err := p.node.Remove(r.Context(), kind, readID(r)); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	}
}

// readID returns the id of a request's resource: ACCOUNT, or ACCOUNT:NAME for a subscriber.
func readID(r *http.Request) string {
	if name := r.PathValue("name"); name != "" {
		return r.PathValue("account") + ":" + name
	}
	return r.PathValue("account")
}
