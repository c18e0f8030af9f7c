package webhook

import (
	"cmp"
	"errors"

	"github.com/drm-cluster/drm/resources"
)

// hostSpec bounds the attempts to reach one receiver, whichever webhooks make them.
type hostSpec struct {
	Group       string         `json:"group"`                           // what counts as one receiver; empty: host and port of the url
	Rate        resources.Rate `json:"rate"`                            // of the whole cluster; empty: no bound
	Concurrency int            `json:"concurrency" min:"0" max:"10000"` // of a node, at a time; 0: any number
}

func (h hostSpec) isUnlimited() bool { return h.Rate == resources.Rate{} && h.Concurrency == 0 }

// turns are permissions under host_limit, each for one attempt.
type turns struct {
	asking bool
	long   bool // it has waited for long, which the status shows
	come   chan turn
	leave  []func() // one for each turn, to give it back
}

// turn is a permission; without leave it only tells that waiting takes long.
type turn struct{ leave func() }

var errHostLimit = errors.New("deliver: it waits for its turn, for host_limit lets the webhooks of this receiver send no more at present; raise it if that takes too long")

// lineUp asks for a turn if something is to be sent and no turn is left.
func (h *heldHook) lineUp() {
	if !h.lane.short || h.turns.asking {
		return
	}
	h.turns.asking = true
	limit := h.spec.HostLimit
	group := cmp.Or(limit.Group, resources.HostOf(h.spec.URL))
	late := func(why error) {
		if why != nil {
			h.turns.come <- turn{}
		}
	}
	h.group.Go(func() {
		here, err := h.nodeLimits.Enter(h.ctx, group, resources.ConnectLimit{MaxConnections: limit.Concurrency, Burst: 1}, late)
		if err != nil {
			return
		}
		everywhere, err := h.clusterLimits.Enter(h.ctx, group, resources.ConnectLimit{Rate: limit.Rate, Burst: 1}, late)
		if err != nil {
			here()
			return
		}
		h.turns.come <- turn{func() { everywhere(); here() }}
	})
}

// granted takes a turn in.
func (h *heldHook) granted(t turn) {
	h.turns.long = t.leave == nil
	if h.turns.long {
		return
	}
	h.turns.asking = false
	h.turns.leave = append(h.turns.leave, t.leave)
	h.lane.turns++
}

// over gives back the turn of an attempt that has ended.
func (h *heldHook) over() {
	if n := len(h.turns.leave); n > 0 {
		h.turns.leave[n-1]()
		h.turns.leave = h.turns.leave[:n-1]
	}
}

// giveBack gives back all turns, and one that may just have come.
func (h *heldHook) giveBack() {
	for {
		select {
		case t := <-h.turns.come:
			if t.leave != nil {
				t.leave()
			}
			continue
		default:
		}
		break
	}
	for len(h.turns.leave) > 0 {
		h.over()
	}
}
