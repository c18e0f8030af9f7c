//go:build linux

package conservation

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"

	"github.com/gorilla/websocket"
)

const (
	deviceCount   = 1000
	pageSize      = 200
	providerToken = "open-sesame"
)

// The ways in which drm follows a provider's devices.
var (
	wholeList     = &sourceType{name: "diff", kind: "http_poll"}
	taggedList    = &sourceType{name: "diff_etag", kind: "http_poll"}
	numberedPages = &sourceType{name: "diff_pages", kind: "http_poll"} // a device that comes or goes shifts the pages
	keyedPages    = &sourceType{name: "diff_tokens", kind: "http_poll"}
	deviceSocket  = &sourceType{name: "ws_snapshot", kind: "websocket"}

	deviceSources = []*sourceType{wholeList, taggedList, numberedPages, keyedPages, deviceSocket}
)

func formatKey(number int) string { return fmt.Sprintf("d%04d", number) }

// provider is the service that has one feed's devices. It serves them as a list, and their changes on a websocket.
type provider struct {
	source *sourceType

	mu            sync.Mutex // guards the rest; methods whose names end in Locked need it held
	random        *rand.Rand
	levels        levels
	truth         timelines
	passes        int       // requests for the first page
	mistakes      []mistake // for the next requests
	sockets       map[*websocket.Conn]int
	subscriptions int
}

// mistake spoils one response. spoil runs with the provider's lock held, after the list was read.
type mistake struct {
	page  int // the page whose request it waits for, if the list has pages
	spoil func(*provider, *listing)
}

// listing is a response with devices that has not been sent yet.
type listing struct {
	Devices    []listedDevice `json:"devices"`
	Next       string         `json:"next,omitempty"`
	Connection int            `json:"connection,omitempty"`

	replace http.HandlerFunc // if not nil, responds instead
}

type listedDevice struct {
	ID   string `json:"id"`
	Raw  int    `json:"raw"`
	Seen int    `json:"seen"` // differs in each pass, unless the list has an ETag
}

func newProvider(source *sourceType, seed uint64) *provider {
	p := &provider{
		source: source, random: rand.New(rand.NewPCG(seed, 0)), levels: levels{}, truth: timelines{}, sockets: map[*websocket.Conn]int{},
	}
	for n := range deviceCount {
		p.setLocked(levels{formatKey(n): 1})
	}
	return p
}

func (p *provider) hasPages() bool { return p.source == numberedPages || p.source == keyedPages }

// locked calls use with the lock held.
func (p *provider) locked(use func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	use()
}

// setLocked changes devices, and returns when their messages have been written to the sockets.
func (p *provider) setLocked(changes levels) {
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		if p.levels[key] = changes[key]; changes[key] == absent {
			delete(p.levels, key)
		}
		if p.truth.record(key, changes[key]) {
			for conn, number := range p.sockets {
				// A write fails only if drm has left.
				_ = conn.WriteJSON(object{"id": key, "raw": p.truth.last(key), "connection": number})
			}
		}
	}
}

// churnLocked makes count random changes. There are few levels, and every other change is to one of a few devices, so
// states often return. Numbered pages only hide their devices, because drm may remove one that shifts out of four
// passes in a row.
func (p *provider) churnLocked(count int) {
	const spacing = 50
	for range count {
		n, level := p.random.IntN(deviceCount+spacing), hidden+p.random.IntN(5)
		if p.random.IntN(2) == 0 {
			n -= n % spacing
		}
		if p.source == numberedPages {
			level = cmp.Or(level, hidden)
			n %= deviceCount
		}
		p.setLocked(levels{formatKey(n): level})
	}
}

func (p *provider) disconnectLocked() {
	for conn := range p.sockets {
		_ = conn.Close()
	}
	clear(p.sockets)
}

// serveSocket confirms a subscription, and sends only later changes.
func (p *provider) serveSocket(w http.ResponseWriter, r *http.Request) {
	conn, err := new(websocket.Upgrader).Upgrade(w, r, nil)
	if err != nil {
		return
	}
	defer conn.Close()
	defer context.AfterFunc(r.Context(), func() { _ = conn.Close() })()
	defer p.locked(func() { delete(p.sockets, conn) })
	for conn.ReadJSON(&object{}) == nil {
		p.locked(func() {
			p.subscriptions++
			p.sockets[conn] = p.subscriptions
			_ = conn.WriteJSON(object{"subscribed": true}) // if it fails, so does the next read
		})
	}
}

// serveList responds with the list, one of its pages, or the socket's snapshot.
func (p *provider) serveList(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Authorization") != "Bearer "+providerToken {
		http.Error(w, "the token is missing", http.StatusUnauthorized)
		return
	}
	var l listing
	p.locked(func() {
		var page int
		l, page = p.listLocked(r)
		if len(p.mistakes) > 0 && (!p.hasPages() || p.mistakes[0].page == page) {
			p.mistakes[0].spoil(p, &l)
			p.mistakes = p.mistakes[1:]
		}
	})
	w.Header().Set("Content-Type", "application/json")
	if l.replace != nil {
		l.replace(w, r)
		return
	}
	body := encodeJSON(l)
	if p.source == taggedList { // a list that returns has its earlier tag
		tag := fmt.Sprintf(`"%x"`, sha256.Sum256([]byte(body)))
		w.Header().Set("ETag", tag)
		if r.Header.Get("If-None-Match") == tag {
			w.WriteHeader(http.StatusNotModified)
			return
		}
	}
	fmt.Fprint(w, body)
}

// listLocked returns the devices that r requests, and the number of their page.
func (p *provider) listLocked(r *http.Request) (l listing, page int) {
	keys := slices.Sorted(maps.Keys(p.levels))
	page, _ = strconv.Atoi(cmp.Or(r.FormValue("page"), "1"))
	first := min((page-1)*pageSize, len(keys))
	if token := r.FormValue("token"); token != "" {
		var from string
		_, _ = fmt.Sscanf(token, "%d-%s", &page, &from) // only this function makes tokens
		first, _ = slices.BinarySearch(keys, from)
	}
	if page == 1 {
		p.passes++
	}
	if keys = keys[first:]; p.hasPages() && len(keys) > pageSize {
		if p.source == keyedPages {
			l.Next = fmt.Sprintf("%d-%s", page+1, keys[pageSize])
		}
		keys = keys[:pageSize]
	}
	l.Devices, l.Connection = make([]listedDevice, len(keys)), p.subscriptions
	for i, key := range keys {
		l.Devices[i] = listedDevice{ID: key, Raw: p.levels[key]}
		if p.source != taggedList {
			l.Devices[i].Seen = p.passes
		}
	}
	return l, page
}
