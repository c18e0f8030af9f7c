// Command platform keeps a websocket open for each customer's account, publishes what arrives, and calls each
// subscriber's webhook once per event. Connections and webhooks are spread over all running copies, and fail over.
// docs/platform.md shows how to try it.
//
// The HTTP API has no authentication: keep it behind your own.
package main

import (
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
	mux.Handle("PUT /accounts/{account}", serveChange(p.linkAccount))
	mux.Handle("DELETE /accounts/{account}", serveChange(p.unlinkAccount))
	mux.Handle("PUT /accounts/{account}/subscribers/{name}", serveChange(p.addSubscriber))
	mux.Handle("DELETE /accounts/{account}/subscribers/{name}", serveChange(p.removeSubscriber))
	mux.Handle("/", node.Probes()) // health checks and metrics
	server := &http.Server{Addr: *address, Handler: mux, ReadTimeout: 10 * time.Second}
	go func() { log.Fatal(server.ListenAndServe()) }()
	return node.Run(ctx)
}

type platform struct{ node *drm.Node }

type object = map[string]any

// linkAccount makes one copy hold the account's connection. This provider identifies each message by its tick, and
// replays the messages after a given tick.
func (p platform) linkAccount(r *http.Request, account string) error {
	var body struct{ Token string }
	if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
		return err
	}
	return p.node.Put(r.Context(), "websocket", account, object{
		"url":    *provider + "/" + account + "?after=${resume.tick ?? ''}",
		"auth":   object{"type": "bearer", "token": body.Token},
		"id":     "data.tick",
		"resume": object{"capture": object{"tick": "data.tick"}, "max_age": "24h"},
		"sink":   object{"type": "receive"}, // calls publishMessage
	})
}

func (p platform) unlinkAccount(r *http.Request, account string) error {
	return p.node.Remove(r.Context(), "websocket", account)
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

// addSubscriber makes one copy deliver the account's events to a URL. If that copy dies during a call, the next one
// asks the subscriber's probe URL whether the event has arrived.
func (p platform) addSubscriber(r *http.Request, account string) error {
	var body struct{ URL, Probe, Secret string } // strings, because an object could name a file or variable of ours
	if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
		return err
	}
	return p.node.Put(r.Context(), "webhook", account+":"+r.PathValue("name"), object{
		"url":      body.URL,
		"topics":   []string{"accounts." + account},
		"signing":  object{"keys": []object{{"secret": body.Secret}}},
		"in_doubt": "probe",
		"probe":    object{"url": body.Probe},
	})
}

func (p platform) removeSubscriber(r *http.Request, account string) error {
	return p.node.Remove(r.Context(), "webhook", account+":"+r.PathValue("name"))
}

// serveChange returns a handler that checks the account's name, calls change, and responds with its error, if any.
func serveChange(change func(r *http.Request, account string) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		account := r.PathValue("account")
		if events.CheckTopic("accounts."+account) != nil {
			http.Error(w, "an account's name has up to 119 letters, digits and . _ -", http.StatusBadRequest)
		} else if err := change(r, account); err != nil {
			http.Error(w, err.Error(), http.StatusUnprocessableEntity)
		}
	}
}
