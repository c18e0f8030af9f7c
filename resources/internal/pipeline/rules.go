package pipeline

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// Env is the environment of a kind's expressions about a message.
type Env[E any] interface {
	// WithData returns a copy in which the variable data is an item of the message.
	WithData(item any) E
}

// identifiedEnv is an Env in which filter and transform see the result of the expression "id".
type identifiedEnv[E any] interface{ WithID(id string) E }

// ItemRules holds the spec fields filter, transform and id, which apply to each item. A kind uses it in place of Rules
// if its expression "items" needs other variables than these three do. It then evaluates "items" itself.
type ItemRules[E Env[E]] struct {
	expr.Shape[E]
	ID expr.Expression[E, any] `json:"id"`
}

// Rules holds the spec fields that turn a message into items for the sink.
type Rules[E Env[E]] struct {
	ItemRules[E]
	Items expr.Expression[E, any] `json:"items"`
}

// NeedsData reports whether any of the expressions is set, so that messages must be parsed.
func (r *Rules[E]) NeedsData() bool {
	return !r.Items.Empty() || !r.Filter.Empty() || !r.Transform.Empty() || !r.ID.Empty()
}

// ListMembers returns the members of a message that the rules and the other expressions need, for expr.ParseMembers.
func (r *Rules[E]) ListMembers(others ...string) []string {
	if !r.Items.Empty() { // in the remaining rules, data is an item
		return expr.ListNeededMembers("data", append(others, r.Items.String())...)
	}
	return expr.ListNeededMembers("data", append(others, r.Filter.String(), r.Transform.String(), r.ID.String())...)
}

// Apply returns the items of the message m, appended to the empty slice to. value is the parsed data of m, and env the
// environment with that data. Neither is needed unless NeedsData is true.
func (r *Rules[E]) Apply(f *Feed, to []sink.Item, m sink.Item, value any, env E) Batch {
	if r.Items.Empty() {
		return r.ApplyToWhole(f, to, m, value, env)
	}
	result, err := r.Items.Eval(env)
	list, err := f.ListItems(value, result, err)
	if err != nil {
		return Batch{failed: []failedItem{{err: err}}, since: m.Since}
	}
	return r.ApplyToItems(f, to, m, value, env, list)
}

// ApplyToWhole is Rules.Apply for a message that is not split.
func (r *ItemRules[E]) ApplyToWhole(f *Feed, to []sink.Item, m sink.Item, value any, env E) Batch {
	b := Batch{items: to, since: m.Since}
	if r.appendItem(f, &b, m, value, &expr.Original{Raw: m.Data, Value: value}, env) {
		r.checkIDsFound(f)
	}
	return b
}

// ApplyToItems is Rules.Apply for a message whose items the caller has listed. If m has an ID, the ID of an item
// defaults to that and its index. If the items are too large together, m fails as a whole.
func (r *ItemRules[E]) ApplyToItems(f *Feed, to []sink.Item, m sink.Item, value any, env E, list []any) Batch {
	b, original := Batch{items: to, since: m.Since}, &expr.Original{Raw: m.Data, Value: value}
	var kept []any // the values of b.items
	size := 0      // of their data and ids
	for n, value := range list {
		f.Pace()
		i := sink.Item{Type: m.Type, Subject: m.Subject, Since: m.Since}
		if m.ID != "" {
			i.ID = m.ID + "-" + strconv.Itoa(n)
		}
		if !r.appendItem(f, &b, i, value, original, env.WithData(value)) {
			continue
		}
		kept, size = append(kept, value), size+len(b.items[b.Len-1].Data)+len(b.items[b.Len-1].ID)
		if err := checkItemsSize(size, len(m.Data)); err != nil {
			clear(b.items) // the caller may keep to
			return Batch{failed: []failedItem{{err: err}}, since: m.Since}
		}
	}
	if len(kept) > 0 {
		r.checkIDsFound(f)
	}
	if len(kept) > 1 && !r.ID.Empty() {
		ids := make([]string, len(kept))
		for n := range kept {
			ids[n] = b.items[n].ID
		}
		for n, id := range f.SeparateIDs(ids, func(n int) string { return HashValue(kept[n]) }) {
			b.items[n].ID = id
		}
	}
	if b.Len > 1 && len(m.Data) >= footprint.LargeMessage {
		b.pack()
	}
	return b
}

// checkItemsSize returns an error if size, the total bytes of a message's items, exceeds what one expression may make
// of that message. All items are in memory together, so a limit for each would be multiplied by their number.
func checkItemsSize(size, messageSize int) error {
	if limit := expr.MaxOutput(messageSize); size > limit {
		return fmt.Errorf("items, transform and id make more than %d MiB of a message of %d bytes, which is the limit for its size; "+
			"select fewer items, or make each smaller", limit>>20, messageSize)
	}
	return nil
}

// appendItem applies filter, transform and id to i, and reports whether it has appended the result to b.items. Unless
// filter or transform uses the id, id is evaluated last, because it may fail on messages that filter excludes.
func (r *ItemRules[E]) appendItem(f *Feed, b *Batch, i sink.Item, value any, original *expr.Original, env E) bool {
	_, early := any((*E)(nil)).(identifiedEnv[E]) // a value would be copied to the heap
	if early = early && (r.Filter.Uses("id") || r.Transform.Uses("id")); early {
		i.ID = cmp.Or(r.identifyItem(f, env), i.ID, f.formatID(f.Position()+uint64(b.Len+len(b.failed)+1)))
		env = any(env).(identifiedEnv[E]).WithID(i.ID)
	}
	wanted, err := r.ShapeItem(f, &i, value, original, env)
	if err != nil {
		b.addFailure(err)
	}
	if !wanted {
		return false
	}
	if !early {
		i.ID = cmp.Or(r.identifyItem(f, env), i.ID)
	}
	b.items, b.Len = append(b.items, i), b.Len+1
	return true
}

// ShapeItem applies filter and transform to i, and reports whether i is to be delivered. If i still has no data, as
// after items without a transform, ShapeItem encodes value as its data. value is a part of the message original, which
// may be nil. The error tells the user what to correct.
func (r *ItemRules[E]) ShapeItem(f *Feed, i *sink.Item, value any, original *expr.Original, env E) (wanted bool, err error) {
	if wanted, err = r.Wants(env); wanted {
		err = r.Make(original, env, &i.Data, &i.ContentType)
	}
	switch {
	case err != nil:
		return false, explainExpression(err, value)
	case !wanted || i.Data != nil:
		return wanted, nil
	case f.config.QuotesText:
		i.Data, err = original.Encode(value)
	default:
		i.Data, i.ContentType, err = original.Write(value)
	}
	if err != nil {
		return false, fmt.Errorf("evaluate items: %w", err)
	}
	return true, nil
}

// findings records what the expressions of a Feed have found so far.
type findings struct{ items, id finding }

// finding says whether an expression has ever had a result. Some messages have none, such as heartbeats. A misspelled
// member looks the same, so the status warns until a message has had one.
type finding struct{ found, warned atomic.Bool }

// recordFound records that the expression of the problem t has had a result.
func (f *Feed) recordFound(x *finding, t problemType) {
	if !x.found.Load() {
		x.found.Store(true)
		f.showProblem(t, nil)
	}
}

// needsWarning reports, once, that the expression has had no result so far.
func (x *finding) needsWarning() bool { return !x.found.Load() && !x.warned.Swap(true) }

var errNoItems = errors.New("items has found nothing in any message so far; check its spelling, or end it with ?? []")

// ListItems returns the items for the result of the expression "items". A message for which that is nil has none.
// data is the parsed message, from which an error takes its remedy.
func (f *Feed) ListItems(data, result any, err error) ([]any, error) {
	switch {
	case err != nil:
		return nil, explainExpression(fmt.Errorf("evaluate items: %w", err), data)
	case result != nil:
		f.recordFound(&f.findings.items, problemOfItems)
	case f.findings.items.needsWarning():
		f.showProblem(problemOfItems, errNoItems)
	}
	return ToItems(result), nil
}

// ToItems returns the elements of a list, nothing for nil, and any other value as one item.
func ToItems(value any) []any {
	if list, ok := expr.List(value); ok || value == nil {
		return list
	}
	return []any{value}
}
