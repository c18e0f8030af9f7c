package sample

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/expr"
)

// maxValue is how many bytes of a variable are shown.
const maxValue = 1000

// field is a string in the spec, with a path as in rewriteJSON.
type field struct{ path, text string }

// nilEffects says what silently follows if the expression in a field evaluates to nil.
var nilEffects = map[string]string{
	"id":           "the item has no id of its own",
	"transform":    "null is delivered; use filter to exclude a message",
	"ordering_key": "all such events share one key",
}

// Observe records the evaluations of the expressions in a decoded spec.
func (r *Run) Observe(spec any) {
	var last *expr.Evaluation
	expr.Observe(spec, func(e *expr.Evaluation) {
		name, isPlaceholder := r.findField(e)
		isRepeat := last != nil && last.Program == e.Program
		if isRepeat && last.Err != nil {
			r.retractFailure(last.Err)
		}
		switch e.Result.(type) {
		case nil, bool, []any, map[string]any:
			if !isRepeat || name != "items" || last.Result != nil { // after nil, a poll tries items on changed data
				r.suspects[name] = e
			}
		}
		last = e
		if r.recordProblem(e, name, isPlaceholder); e.Err == nil {
			r.recordResult(e, name)
		}
	})
}

// retractFailure hides the warning for an expression that is at once evaluated again, on another reading of the data.
func (r *Run) retractFailure(cause error) {
	if s := r.steps[len(r.steps)-1]; s.cause == cause { //nolint:errorlint // the same value, not a wrapper
		s.optional = true
	}
}

// findField returns the field of the spec's text that has an expression. Kinds keep some templates in other places than
// their fields, so e.Path only decides among fields with the same expression.
func (r *Run) findField(e *expr.Evaluation) (name string, isPlaceholder bool) {
	name, longest := e.Path, -1
	for _, f := range r.fields {
		if f.text != e.Source && !strings.Contains(f.text, "{"+e.Source+"}") {
			continue
		}
		path, n := strings.ReplaceAll(strings.ReplaceAll(f.path, "[", "."), "]", ""), 0
		for n < min(len(path), len(e.Path)) && path[n] == e.Path[n] {
			n++
		}
		if n > longest || n == longest && !isPlaceholder && f.text != e.Source {
			name, isPlaceholder, longest = f.path, f.text != e.Source, n
		}
	}
	return strings.TrimPrefix(name, "."), isPlaceholder
}

// recordProblem adds a step if an evaluation has failed, or has a result that is probably not intended.
func (r *Run) recordProblem(e *expr.Evaluation, name string, isPlaceholder bool) {
	s := Step{Type: Warning, Field: name, Expression: e.Source}
	switch text, _ := e.Result.(string); {
	case e.Result == nil && slices.ContainsFunc(r.Unknown, e.Uses):
		s.Text = "not checked, because it needs the real value of " + r.Unknown[slices.IndexFunc(r.Unknown, e.Uses)]
		if e.Err != nil {
			s.Text += ": " + e.Err.Error()
		}
		e.Result, e.Err = StandIn, nil
		secrets, _ := e.ListVariables()["secret"].(map[string]string)
		s.optional = secrets == nil && e.Uses("secret") // evaluated for a hash of the spec
	case e.Err != nil && name == "id": // a kind reports only the first of these failures
		s.Type, s.Text, s.cause = Error, e.Err.Error(), e.Err
	case e.Err != nil:
		s.Text, s.cause = e.Err.Error()+"; a node ignores this failure, as if nothing had matched", e.Err
		s.optional = isPlaceholder || name == "items" // these are also evaluated for hashes, and on greetings
	case e.Result == nil && nilEffects[name] != "":
		s.Text = "the result is nil, so " + nilEffects[name]
	case e.Result == nil && isPlaceholder && strings.Contains(name, "send") && e.Uses("data"):
		s.Text = "the result is nil"
	case strings.Contains(text, "<nil>"):
		s.Text = `the result contains "<nil>", which string() makes of a missing member`
	default:
		return
	}
	s.Saw = formatVariables(e)
	r.Add(s)
}

// describeError returns the step for an error of a kind. If the error names an expression whose result the kind has
// refused, such as an object for a cursor, the step shows that evaluation.
func (r *Run) describeError(err error) Step {
	s := Step{Type: Error, Text: err.Error()}
	for name, e := range r.suspects {
		for _, mention := range []string{"evaluate " + name + ":", "read " + name + ":", "{" + e.Source + "}"} {
			if strings.Contains(s.Text, mention) {
				s.Field, s.Expression, s.Saw = name, e.Source, formatVariables(e)
				delete(r.hadValue, name)
			}
		}
	}
	return s
}

// formatVariables returns Step.Saw for an evaluation.
func formatVariables(e *expr.Evaluation) (lines []string) {
	variables := e.ListVariables()
	delete(variables, "secret")
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		if e.Uses(name) {
			lines = append(lines, name+" = "+shortenValue(formatValue(variables[name])))
		}
	}
	return lines
}

// shortenValue limits a text to maxValue bytes. mask.Values finds the start of a secret before the ellipsis.
func shortenValue(value string) string {
	if len(value) > maxValue {
		return strings.ToValidUTF8(value[:maxValue], "") + "…"
	}
	return value
}

// recordResult adds a step for a result that has decided something, and notes whether it is nil.
func (r *Run) recordResult(e *expr.Evaluation, name string) {
	switch isCapture := strings.HasPrefix(name, "resume.capture."); {
	case name == "filter" && e.Result == false:
		r.AddData("filtered", "", e.ListVariables()["data"])
	case isCapture, name == "cursor.extract", name == "pagination.next", name == "ordering_key", name == "ping.interval_from":
		if e.Result != nil {
			r.Add(Step{Type: "value", Field: name, Data: formatValue(e.Result)})
		}
		fallthrough
	case name == "items":
		r.hadValue[name] = r.hadValue[name] || e.Result != nil
	case name == "transform":
		members, _ := e.Result.(map[string]any)
		for member, value := range members {
			if key := name + "." + member; strings.Contains(e.Source, member) {
				r.hadValue[key] = r.hadValue[key] || value != nil
			}
		}
	case e.Result == true && name != "filter":
		s := Step{Type: "matched", Field: name, Text: e.Source}
		if i := slices.IndexFunc(r.fields, func(f field) bool { return f.path == "."+strings.TrimSuffix(name, "when")+"do" }); i >= 0 {
			s.Type, s.Text = "control", r.fields[i].text
		}
		r.Add(s)
	}
}

// warnOfNilFields adds a warning for each field that may be nil for some messages, but was nil for all.
func (r *Run) warnOfNilFields() {
	for _, name := range slices.Sorted(maps.Keys(r.hadValue)) {
		if !r.hadValue[name] {
			r.Add(Step{Type: Warning, Field: name, Text: "the result is nil throughout the sample; if it should not be, check the spelling"})
		}
	}
}

// formatValue returns a value of an expression as JSON, as far as that is possible.
func formatValue(v any) string {
	if encoded, err := scan.EncodeJSON(v); err == nil {
		return string(encoded)
	}
	return fmt.Sprint(v)
}
