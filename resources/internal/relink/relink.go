// Package relink implements the control rules with the action auth_failed. They declare which of a server's answers
// mean that the account must be linked again.
package relink

import (
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/httpx"
)

// Action is the value of control.do.
const Action = "auth_failed"

// maxBody is the size of the largest body that rules see as data. A larger one is content, and costly to parse.
const maxBody = 64 << 10

// ErrDeclared is the reason for an answer that matches a rule.
var ErrDeclared = errors.New("control marks that as auth_failed")

// Env is the environment of control.when: a message, an event, a response or a close frame. The fields that don't
// apply to it are zero.
type Env struct {
	Data      any               `expr:"data"` // parsed JSON, or else text
	Status    int               `expr:"status"`
	Headers   map[string]string `expr:"headers"` // names in lower case
	Event     string            `expr:"event"`   // the name of a server-sent event
	CloseCode int               `expr:"close_code"`
	// Login has status, headers and data of a token endpoint's response. They have a name of their own, so that a rule
	// for the server's 401 doesn't blame every account for a wrong client secret.
	Login  map[string]any `expr:"login"`
	Resume map[string]any `expr:"resume"` // the values that a websocket has captured
}

// Condition is the expression control.when.
type Condition = expr.Expression[Env, bool]

// Rule is a control rule of a kind that has no other action.
type Rule struct {
	When Condition `json:"when"`
	Do   string    `json:"do" oneof:"auth_failed"`
}

// Rules holds the rules of one spec.
type Rules []Rule

// Check validates rules that are the field "control".
func (rules Rules) Check() error {
	var errs []error
	for i, r := range rules {
		errs = append(errs, specs.InvalidIf(r.When.Empty() || r.Do == "", fmt.Sprintf("control[%d]", i), "needs both when and do"))
	}
	return errors.Join(errs...)
}

// Match reports whether a rule matches env. An expression that fails doesn't, because most answers lack its members.
func (rules Rules) Match(env Env) bool {
	return slices.ContainsFunc(rules, func(r Rule) bool {
		matches, _ := r.When.Eval(env)
		return matches
	})
}

// MatchBody is Match for an answer whose data is in body.
func (rules Rules) MatchBody(env Env, body []byte) bool {
	if len(rules) == 0 {
		return false
	}
	env.Data = parseBody(body)
	return rules.Match(env)
}

// MatchResponse is Match for a response of the server.
func (rules Rules) MatchResponse(status int, header http.Header, body []byte) bool {
	return len(rules) > 0 && rules.MatchBody(Env{Status: status, Headers: httpx.FlattenHeader(header)}, body)
}

// MatchLogin is Match for a token endpoint's response without a token.
func (rules Rules) MatchLogin(status int, header http.Header, body []byte) bool {
	login := map[string]any{"status": status, "headers": httpx.FlattenHeader(header), "data": parseBody(body)}
	return slices.ContainsFunc(rules, func(r Rule) bool { return r.When.Uses("login") && Rules{r}.Match(Env{Login: login}) })
}

func parseBody(body []byte) any {
	if len(body) > maxBody {
		return nil
	}
	return expr.ParseData(body)
}
