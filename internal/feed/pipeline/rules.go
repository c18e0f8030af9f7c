package pipeline

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/feed/expr"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/sink"
)

// Env is the environment of a kind's expressions about a message.
type Env[E any] interface {
	// WithData returns a copy in which the variable data is an item of the message.
	WithData(item any) E
}

// Rules holds the spec fields that turn a message into items for the sink.
type Rules[E Env[E]] struct {
	resources.Shape[E]
	Items resources.Expression[E, any] `json:"items"`
	ID    resources.Expression[E, any] `json:"id"`
}

// NeedsData reports whether any of the expressions is set, so that messages must be parsed.
func (r *Rules[E]) NeedsData() bool {
	return !r.Items.Empty() || !r.Filter.Empty() || !r.Transform.Empty() || !r.ID.Empty()
}

// ListMembers returns the members of a message that the rules and the other expressions need, for expr.ParseData.
func (r *Rules[E]) ListMembers(others ...string) []string {
	if !r.Items.Empty() { // in the remaining rules, data is an item
		return expr.ListNeededMembers("data", append(others, r.Items.String())...)
	}
	return expr.ListNeededMembers("data", append(others, r.Filter.String(), r.Transform.String(), r.ID.String())...)
}

// Batch holds the items that Rules have made of one message.
type Batch struct {
	Items  []Item
	Failed []error   // one for each item that an expression has failed on
	since  time.Time // of the message
}

// Apply returns the items of the message m, appended to the empty slice to. value is the parsed data of m, and env the
// environment with that data. Neither is needed unless NeedsData is true.
func (r *Rules[E]) Apply(f *Feed, to []Item, m Item, value any, env E) Batch {
	b := Batch{Items: to, since: m.Since}
	if r.Items.Empty() {
		r.appendItem(f, &b, m, &resources.Original{Raw: m.Data, Value: value}, env)
		return b
	}
	list, err := f.ListItems(r.Items.Eval(env))
	if err != nil {
		return Batch{Failed: []error{err}, since: m.Since}
	}
	return r.ApplyToItems(f, to, m, value, env, list)
}

// ApplyToItems is Apply for a message whose items the caller has listed. If m has an ID, the ID of an item defaults to
// that and its index.
func (r *Rules[E]) ApplyToItems(f *Feed, to []Item, m Item, value any, env E, list []any) Batch {
	b, original := Batch{Items: to, since: m.Since}, &resources.Original{Raw: m.Data, Value: value}
	var kept []any // the values of b.Items
	for n, value := range list {
		i := m
		if m.ID != "" {
			i.ID += "-" + strconv.Itoa(n)
		}
		var err error
		if i.Data, i.ContentType, err = original.Write(value); err != nil {
			b.Failed = append(b.Failed, fmt.Errorf("evaluate items: %w", err))
		} else if r.appendItem(f, &b, i, original, env.WithData(value)) {
			kept = append(kept, value)
		}
	}
	if len(kept) > 1 && !r.ID.Empty() {
		ids := make([]string, len(kept))
		for n := range kept {
			ids[n] = b.Items[n].ID
		}
		for n, id := range f.SeparateIDs(ids, func(n int) string { return HashValue(kept[n]) }) {
			b.Items[n].ID = id
		}
	}
	return b
}

// appendItem applies filter, transform and id to i, and reports whether it has appended the result to b.Items.
func (r *Rules[E]) appendItem(f *Feed, b *Batch, i Item, original *resources.Original, env E) bool {
	wanted, err := Shape(&r.Shape, env, original, &i)
	if err != nil {
		b.Failed = append(b.Failed, err)
	}
	if !wanted {
		return false
	}
	id, err := EvaluateID(r.ID, env)
	f.kind.Sample.Fail(err)
	if err != nil && !f.problems.idFailed.Swap(true) {
		f.Log(slog.LevelWarn, "a message gets a generated id; this is logged once", "err", err)
	}
	i.ID = cmp.Or(id, i.ID)
	b.Items = append(b.Items, i)
	return true
}

// Shape applies filter and transform to i, and reports whether i is to be delivered. original is the message that i
// comes from, or nil. The error names the remedy.
func Shape[E any](s *resources.Shape[E], env E, original *resources.Original, i *Item) (wanted bool, err error) {
	if wanted, err = s.Wants(env); wanted {
		err = s.MakeOf(original, env, &i.Data, &i.ContentType)
	}
	if err != nil {
		return false, explainExpression(err)
	}
	return wanted, nil
}

func explainExpression(err error) error {
	return fmt.Errorf("%w; exclude such messages with filter, or use ?. and ?? to allow for missing members", err)
}

// problems records what a Feed has seen of its expressions.
type problems struct {
	idFailed  atomic.Bool // an error of id was logged
	hadResult atomic.Bool // items has returned something other than nil
}

var errNoItems = errors.New("items has found nothing in any message so far; check its spelling, or end it with ?? []")

// ListItems returns the items for the result of the expression "items". A message for which that is nil has none, like
// a heartbeat. A misspelled member looks the same, so the status warns until a message has had another result.
func (f *Feed) ListItems(result any, err error) ([]any, error) {
	switch hadResult := f.problems.hadResult.Load(); {
	case err != nil:
		return nil, explainExpression(fmt.Errorf("evaluate items: %w", err))
	case result == nil && !hadResult:
		f.Warn(errNoItems)
	case !hadResult:
		f.problems.hadResult.Store(true)
		f.status.clearWarning(errNoItems)
	}
	return ToItems(result), nil
}

// ToItems returns the elements of a list, nothing for nil, and any other value as one item.
func ToItems(value any) []any {
	if list, ok := resources.List(value); ok || value == nil {
		return list
	}
	return []any{value}
}

// Queue queues the items of a message, and accounts for those that have failed. It reports whether nothing was lost.
// The error is sink.ErrFull if buffer.on_full asks for a disconnect, and any other means that the run has ended.
func (f *Feed) Queue(b *Batch) (complete bool, err error) {
	for _, err := range b.Failed {
		f.Drop(resources.DropExpression, err, b.since)
	}
	complete = len(b.Failed) == 0
	for n := range b.Items {
		switch err := f.Push(&b.Items[n]); {
		case errors.Is(err, sink.ErrFull) && f.config.Buffer.OnFull != sink.FullDisconnect:
			complete = false
		case err != nil:
			return false, err
		}
	}
	if f.kind.Sample != nil {
		return complete, f.Flush()
	}
	return complete, nil
}
