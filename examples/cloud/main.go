// Command cloud stands in for another company's cloud, so that you can try docs/platform.md. Each account has devices
// that change every second, and the command prints them.
//
//	POST /token     exchanges a refresh token, which is then spent; the first one of the account acme is "acme-0"
//	GET  /devices   returns {"devices": [{"id": "lamp", "level": 3}]}
//	GET  /socket    confirms a subscription, and then sends {"type": "changed", "id": "lamp", "level": 4}
//	                or {"type": "removed", "id": "lamp"}
//
// It is no model for a server: its tokens can be guessed.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/gorilla/websocket"
)

type device struct {
	ID    string `json:"id"`
	Level int    `json:"level,omitempty"`
}

type account struct {
	logins, changes int
	devices         map[string]device
	sockets         map[*websocket.Conn]bool // those that have subscribed
}

// cloud holds the accounts by name.
type cloud struct {
	mu       sync.Mutex
	accounts map[string]*account
}

func main() {
	address := flag.String("listen", "127.0.0.1:7380", "host:port to serve")
	interval := flag.Duration("interval", time.Second, "time between two changes")
	flag.Parse()
	c := &cloud{accounts: map[string]*account{}}
	http.HandleFunc("POST /token", c.serveToken)
	http.HandleFunc("GET /devices", c.withAccount(c.serveDevices))
	http.HandleFunc("GET /socket", c.withAccount(c.serveSocket))
	go func() {
		for range time.Tick(*interval) {
			c.changeDevices()
		}
	}()
	log.Printf("serving on %s", *address)
	log.Fatal(http.ListenAndServe(*address, nil))
}

func (c *cloud) serveToken(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	name, _, _ := strings.Cut(r.FormValue("refresh_token"), "-")
	if c.accounts[name] == nil {
		c.accounts[name] = &account{devices: map[string]device{"door": {"door", 1}, "lamp": {"lamp", 1}}, sockets: map[*websocket.Conn]bool{}}
	}
	a := c.accounts[name]
	if r.FormValue("refresh_token") != fmt.Sprintf("%s-%d", name, a.logins) {
		http.Error(w, `{"error": "invalid_grant"}`, http.StatusBadRequest)
		return
	}
	a.logins++
	fmt.Fprintf(w, `{"access_token": %q, "expires_in": 3600, "refresh_token": %q}`, "access-"+name, fmt.Sprintf("%s-%d", name, a.logins))
}

// withAccount returns a handler that calls serve with the account of the request's access token.
func (c *cloud) withAccount(serve func(http.ResponseWriter, *http.Request, *account)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		c.mu.Lock()
		a := c.accounts[strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer access-")]
		c.mu.Unlock()
		if a == nil {
			http.Error(w, "unknown token", http.StatusUnauthorized)
			return
		}
		serve(w, r, a)
	}
}

func (c *cloud) serveDevices(w http.ResponseWriter, _ *http.Request, a *account) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, _ = w.Write(a.encodeDevices())
}

func (a *account) encodeDevices() []byte {
	list := []device{}
	for _, id := range slices.Sorted(maps.Keys(a.devices)) {
		list = append(list, a.devices[id])
	}
	text, _ := json.Marshal(map[string]any{"devices": list}) // cannot fail for text and numbers
	return text
}

func (c *cloud) serveSocket(w http.ResponseWriter, r *http.Request, a *account) {
	conn, err := new(websocket.Upgrader).Upgrade(w, r, nil)
	if err != nil {
		return
	}
	defer conn.Close()
	for err == nil {
		_, _, err = conn.ReadMessage()
		c.mu.Lock()
		if delete(a.sockets, conn); err == nil {
			a.sockets[conn], err = true, conn.WriteJSON(map[string]string{"type": "subscribed"})
		}
		c.mu.Unlock()
	}
}

// changeDevices changes, adds or removes one device of each account.
func (c *cloud) changeDevices() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, a := range c.accounts {
		a.changes++
		d, change := device{ID: []string{"door", "lamp", "fan"}[a.changes%3]}, "changed"
		if a.changes%4 == 0 {
			change = "removed"
			delete(a.devices, d.ID)
		} else {
			d.Level = 1 + a.changes%99
			a.devices[d.ID] = d
		}
		for conn := range a.sockets {
			_ = conn.WriteJSON(struct {
				Type string `json:"type"`
				device
			}{change, d}) // serveSocket notices a lost connection
		}
		fmt.Printf("%s %s\n", name, a.encodeDevices())
	}
}
