package webhook

import (
	"fmt"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/resources"
)

// exprEnv are what the expressions of a spec may name.
type exprEnv struct {
	ID         string            `expr:"id"`
	Topic      string            `expr:"topic"`
	Type       string            `expr:"type"`
	Source     string            `expr:"source"`
	Subject    string            `expr:"subject"`
	Schema     string            `expr:"schema"`
	Time       time.Time         `expr:"time"`
	Extensions map[string]string `expr:"extensions"`
	Data       any               `expr:"data"` // as JSON has it; text when it is none
}

func newExprEnv(e *events.Event) exprEnv {
	return exprEnv{
		ID: e.ID, Topic: e.Topic, Type: e.Type, Source: e.Source, Subject: e.Subject, Schema: e.Schema,
		Time: e.Time, Extensions: e.Extensions, Data: resources.ParseData(e.Data),
	}
}

// lazyExprEnv returns a function that parses the event's data when it is first called.
func lazyExprEnv(e events.Event) func() exprEnv {
	var cached *exprEnv
	return func() exprEnv {
		if cached == nil {
			cached = new(newExprEnv(&e))
		}
		return *cached
	}
}

// selects tells whether an event is to be delivered. An error is about the filter and this very event.
func (s *spec) selects(e *events.Event) (bool, error) {
	if len(s.EventTypes) > 0 && !matchAny(s.EventTypes, e.Type) {
		return false, nil
	}
	if s.Filter.Empty() {
		return true, nil
	}
	return s.Wants(newExprEnv(e))
}

// orderingKeyOf returns what an event has in common with those that it must not overtake, for an ordering by key.
func (s *spec) orderingKeyOf(e *events.Event) (string, error) {
	key, err := s.OrderingKey.Eval(newExprEnv(e))
	if err != nil {
		return "", fmt.Errorf("evaluate ordering_key: %w", err)
	}
	return fmt.Sprint(key), nil
}

// isRetryable tells whether an event that was answered so is sent again. Wrong credentials, and what HTTP doesn't foresee,
// say nothing about the event.
func (r *retrySpec) isRetryable(status int) bool {
	return status == 401 || status == 403 || status < 200 || status > 599 || resources.HasStatus(r.OnStatus, status)
}
