package events

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/lease"
)

// Errors of publishing that a caller branches on, beside cluster.ErrRefused.
var (
	// ErrInvalid: no event can be like this.
	ErrInvalid = errors.New("the event is invalid")
	// ErrTooLarge: it is larger than MaxBytes.
	ErrTooLarge = errors.New("the event is too large")
	// ErrFull: the topic takes no events for now, because its webhooks are too far behind or etcd is nearly full.
	ErrFull = errors.New("the topic is full")
	// ErrConflict: another event has its ID.
	ErrConflict = errors.New("another event of this topic has this id")
)

// Receipt is what became of one event that was to be published.
type Receipt struct {
	ID        string // made by us if the publisher gave none, or one that is taken
	At        Position
	Duplicate bool  // it was published before, with the same content: nothing was written
	Err       error // why it was not published
	Found     Event // with ErrConflict: the event that has the ID; the caller may know whether it is the same
}

// Publisher writes events. All methods may be called concurrently.
type Publisher struct {
	store     *lease.Store
	retention *retention
	forms     *forms
}

// NewPublisher returns a publisher. It needs neither Run nor Close.
func NewPublisher(store *lease.Store) *Publisher {
	return &Publisher{store: store, retention: newRetention(store), forms: &forms{store: store}}
}

// CheckTopic says what is wrong with the name of a topic.
func CheckTopic(name string) error {
	if !validTopic(name) {
		return fmt.Errorf("%w: its topic is %q; it must have 1 to %d letters, digits and . _ -", ErrInvalid, name, maxTopic)
	}
	return nil
}

const (
	maxRequest         = 1 << 20 // bytes of a request, unless a single event is larger
	minPause, maxPause = 50 * time.Millisecond, time.Second
)

// Publish writes events, and returns a receipt for each, in their order, when etcd has committed them. Those that are
// published together keep their order within a topic. An event whose ID is taken by the same one is a Duplicate, so
// whoever does not know whether it was published says it again with the same ID. While etcd does not answer it goes on
// trying until ctx ends.
//
// An id that was given by SetID may be taken by an event of another topic or source. Then the receipt has another ID,
// the same each time.
func (p *Publisher) Publish(ctx context.Context, es []Event) []Receipt {
	receipts := make([]Receipt, len(es))
	drafts := make([]*draft, 0, len(es))
	newest := p.forms.read(ctx)
	for i, e := range es {
		d, err := newDraft(e, &receipts[i], newest)
		if err != nil {
			receipts[i].Err = err
			continue
		}
		drafts = append(drafts, d)
	}
	if len(drafts) > 1 {
		drafts = p.look(ctx, drafts)
	}
	var group []*draft
	size, writes, last := 0, 0, map[string]string{}
	send := func() {
		p.commit(ctx, group)
		group, size, writes = nil, 0, 0
		clear(last)
	}
	for _, d := range drafts {
		// Those of one request share a revision, so that there their IDs decide what comes first.
		if writes+d.writes() > cluster.MaxCommit || size+len(d.value) > maxRequest || d.path <= last[d.topic] || last[d.claim] != "" {
			send()
		}
		group, size, writes, last[d.topic] = append(group, d), size+len(d.value), writes+d.writes(), d.path
		if d.claim != "" {
			last[d.claim] = d.path
		}
	}
	send()
	return receipts
}

// newest is the time in the last ID that was made here.
var newest atomic.Int64

// newPrefix is how IDs begin that are made here.
const newPrefix = "evt_"

// newID returns an ID that comes after all that were made here before, so that events published together stay in order.
func newID() string {
	for {
		before := newest.Load()
		now := max(time.Now().UnixNano(), before+1)
		if newest.CompareAndSwap(before, now) {
			return fmt.Sprintf(newPrefix+"%013s%s", strconv.FormatInt(now, 36), strings.ToLower(rand.Text()[:12]))
		}
	}
}

// commit writes drafts, no two of them of one key, until it is known of each what became of it, or ctx ends.
func (p *Publisher) commit(ctx context.Context, group []*draft) {
	for wait := minPause; len(group) > 0; wait = min(2*wait, maxPause) {
		on, err := p.retention.take(ctx, len(group))
		var answer cluster.Answer
		if err == nil {
			answer, err = p.store.Commit(ctx, ops(group, on))
		}
		switch {
		case err == nil:
			var again []*draft
			for i, d := range group {
				if !d.judge(answer.Results[i], answer.Rev) {
					again = append(again, d)
				}
			}
			if group = again; len(group) > 0 {
				continue // under another name
			}
			return
		case errors.Is(err, cluster.ErrLeaseNotFound):
			p.retention.lost(on)
		case isLeaseDenied(err) && p.retention.avoid(on, group[0].topic):
			continue
		case errors.Is(err, cluster.ErrRefused) && len(group) > 1:
			// etcd refuses a request as a whole. One bad event must not spoil the others.
			for _, d := range group {
				p.commit(ctx, []*draft{d})
			}
			return
		case errors.Is(err, fs.ErrPermission) && group[0].writes() > 1:
			group[0].skipClaim = true // the permission for the topic is enough to publish
			continue
		case errors.Is(err, cluster.ErrRefused) && !group[0].unknown, ctx.Err() != nil:
			for _, d := range group {
				d.receipt.Err = fmt.Errorf("publish event %s: %w", d.receipt.ID, err)
			}
			return
		default:
			for _, d := range group {
				d.unknown = true
			}
		}
		_ = times.Pause(ctx, wait)
	}
}
