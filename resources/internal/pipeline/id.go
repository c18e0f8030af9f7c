package pipeline

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/lazy"
)

// NilText is the result of string(nil) in an expression.
const NilText = "<nil>"

// EvaluateID returns the result of a spec's expression "id". It returns "" if the expression is empty, fails or finds
// nothing. The message is then delivered with a generated id.
func EvaluateID[E any](x expr.Expression[E, any], env E) (string, error) {
	if x.Empty() {
		return "", nil
	}
	value, err := x.Eval(env)
	if err != nil {
		return "", fmt.Errorf("evaluate id: %w", err)
	}
	switch id, ok := FormatScalar(value); {
	case !ok:
		return "", RejectResult("id", value)
	case id != NilText:
		return id, nil
	}
	return "", nil
}

// IdentifyItems returns the results of "id" for the items of a message with the environment env. An item that has none
// gets "". It fails if the ids are too large together.
func (r *ItemRules[E]) IdentifyItems(f *Feed, env E, items []any, messageSize int) ([]string, error) {
	ids, size := make([]string, len(items)), 0
	for n, item := range items {
		ids[n] = r.identifyItem(f, env.WithData(item))
		size += len(ids[n])
		if err := checkItemsSize(size, messageSize); err != nil {
			return nil, err
		}
	}
	if len(items) > 0 {
		r.checkIDsFound(f)
	}
	return ids, nil
}

// identifyItem returns the result of "id", or "". The status warns of a failure.
func (r *ItemRules[E]) identifyItem(f *Feed, env E) string {
	id, err := EvaluateID(r.ID, env)
	switch {
	case err != nil:
		f.findings.id.warned.Store(true) // this warning says more
		f.env.Sample.Fail(err)
		f.showWarning(fmt.Errorf("%w; the message is delivered without an id of its own", err))
	case id != "" && !f.findings.id.found.Load() && !strings.Contains(id, NilText):
		f.recordFound(&f.findings.id, problemOfID)
	}
	return id
}

// checkIDsFound shows a warning if "id" has had no result so far. Call it after the last item of a message.
func (r *ItemRules[E]) checkIDsFound(f *Feed) {
	if !r.ID.Empty() && f.findings.id.needsWarning() {
		f.showProblem(problemOfID, fmt.Errorf("evaluate id: %s names a member that no message has had so far; check the spelling", r.ID))
	}
}

// RejectResult returns the error for a result of the expression in field that can't be an id, a token or a cursor.
func RejectResult(field string, result any) error {
	found := "an object; select one of its members"
	if _, isList := expr.List(result); isList {
		found = "a list; select one element, as with last(…) or max(…)"
	} else if _, isBool := result.(bool); isBool {
		found = "true or false; write condition ? value : nil"
	}
	return fmt.Errorf("evaluate %s: the result is neither text nor a number nor a time, but %s", field, found)
}

// FormatScalar converts an expression result to an id, a token or a cursor. nil becomes "", and a time RFC 3339, as in
// JSON. It returns false for any other value that is neither text nor a number.
func FormatScalar(v any) (string, bool) {
	switch v := lazy.Open(v).(type) {
	case nil:
		return "", true
	case string:
		return v, true
	case time.Time:
		return v.Format(time.RFC3339Nano), true
	case json.Number:
		return v.String(), true
	case map[string]any: // an XML element with attributes
		content, ok := v["#text"].(string)
		return content, ok || v["@nil"] == "true"
	}
	switch number := reflect.ValueOf(v); {
	case number.CanInt():
		return strconv.FormatInt(number.Int(), 10), true
	case number.CanUint():
		return strconv.FormatUint(number.Uint(), 10), true
	case number.CanFloat():
		return strconv.FormatFloat(number.Float(), 'f', -1, 64), true
	}
	return "", false
}

// SeparateIDs returns the ids of the items of one response or message, with a suffix on each id that different items
// share. A receiver that deduplicates would otherwise discard all but one. The status then shows a warning. hash
// returns the hash of an item. ids is not modified.
func (f *Feed) SeparateIDs(ids []string, hash func(index int) string) []string {
	order := make([]int32, len(ids)) // a map by id would take ten times the memory
	for n := range order {
		order[n] = int32(n)
	}
	slices.SortFunc(order, func(a, b int32) int { return cmp.Or(strings.Compare(ids[a], ids[b]), int(a-b)) })
	first, shared := 0, map[string]bool{}
	for at, n := range order {
		switch id := ids[n]; {
		case at == 0 || id != ids[first]:
			first = int(n)
		case id != "" && !shared[id] && hash(first) != hash(int(n)):
			shared[id] = true
			f.Warn(fmt.Errorf("different items have the id %.80q, so each gets a hash of its content as a suffix; set id to something unique", id))
		}
	}
	if len(shared) == 0 {
		return ids
	}
	ids = slices.Clone(ids)
	for n, id := range ids {
		if shared[id] {
			ids[n] = AddSuffix(id, hash(n))
		}
	}
	return ids
}

// AddSuffix returns the id of an item with the given hash whose own id is not unique.
func AddSuffix(id, hash string) string { return id + "-" + hash[:16] }
