// Code generated from the exported names of a released main. DO NOT EDIT.

package surface

import (
	p3 "context"
	p11 "encoding/json"
	p5 "github.com/drm-cluster/drm/cluster"
	p1 "github.com/drm-cluster/drm/events"
	p4 "github.com/drm-cluster/drm/lease"
	p6 "github.com/drm-cluster/drm/resources"
	p10 "github.com/drm-cluster/drm/resources/natsconn"
	p9 "github.com/drm-cluster/drm/resources/post"
	p0 "github.com/drm-cluster/drm/resources/webhook"
	p8 "github.com/drm-cluster/drm/state"
	p7 "log/slog"
	p2 "time"
)

var _ p0.Action
var _ p0.Aside

func _(x *p0.Aside) { var _ *string = &x.Event }
func _(x *p0.Aside) { var _ *string = &x.Reason }
func _(x *p0.Aside) { var _ func() string = x.Name }

var _ p0.Ask

func _(x *p0.Ask) { var _ *p0.Action = &x.Do }
func _(x *p0.Ask) { var _ *string = &x.Event }
func _(x *p0.Ask) { var _ *p0.State = &x.All }
func _(x *p0.Ask) { var _ **p1.Position = &x.After }
func _(x *p0.Ask) { var _ **p1.Position = &x.Until }

var _ p0.Attempt

func _(x *p0.Attempt) { var _ *string = &x.Event }
func _(x *p0.Attempt) { var _ *int = &x.Attempt }
func _(x *p0.Attempt) { var _ *p2.Time = &x.Time }
func _(x *p0.Attempt) { var _ *string = &x.Took }
func _(x *p0.Attempt) { var _ *int = &x.Status }
func _(x *p0.Attempt) { var _ *string = &x.Error }
func _(x *p0.Attempt) { var _ *string = &x.Response }
func _(x *p0.Attempt) { var _ func() string = x.Name }

var _ p0.Choice

func _(x *p0.Choice) { var _ *[]string = &x.Events }
func _(x *p0.Choice) { var _ *p0.State = &x.All }
func _(x *p0.Choice) { var _ **p1.Position = &x.After }
func _(x *p0.Choice) { var _ *p2.Time = &x.Since }
func _(x *p0.Choice) { var _ **p1.Position = &x.Until }
func _(x *p0.Choice) { var _ *p2.Time = &x.Before }

const _ = p0.Dead
const _ = p0.Delivered

var _ p0.Deliveries

func _(x *p0.Deliveries) { var _ *[]string = &x.Topics }
func _(x *p0.Deliveries) { var _ *string = &x.Cursor }
func _(x *p0.Deliveries) { var _ **int = &x.Backlog }
func _(x *p0.Deliveries) { var _ *map[p0.State]int = &x.Counts }
func _(x *p0.Deliveries) { var _ *p2.Time = &x.FailingSince }
func _(x *p0.Deliveries) { var _ **p0.Disabled = &x.Disabled }
func _(x *p0.Deliveries) { var _ *[]p0.Delivery = &x.Events }
func _(x *p0.Deliveries) { var _ *[]p0.Attempt = &x.Attempts }
func _(x *p0.Deliveries) { var _ *[]p0.Aside = &x.Aside }
func _(x *p0.Deliveries) { var _ *[]p0.SkippedRange = &x.Skipped }
func _(x *p0.Deliveries) { var _ **p0.Losses = &x.Lost }
func _(x *p0.Deliveries) {
	var _ func(states []p0.State, since p2.Time, limit int) (left int) = x.Narrow
}

var _ p0.Delivery

func _(x *p0.Delivery) { var _ *string = &x.Event }
func _(x *p0.Delivery) { var _ *p0.State = &x.State }
func _(x *p0.Delivery) { var _ *int = &x.Attempts }
func _(x *p0.Delivery) { var _ *p2.Time = &x.Since }
func _(x *p0.Delivery) { var _ *p2.Time = &x.Next }
func _(x *p0.Delivery) { var _ *int = &x.Status }
func _(x *p0.Delivery) { var _ *string = &x.Reason }
func _(x *p0.Delivery) { var _ *bool = &x.Gone }
func _(x *p0.Delivery) { var _ func() string = x.Name }

var _ p0.Disabled

func _(x *p0.Disabled) { var _ *string = &x.Reason }
func _(x *p0.Disabled) { var _ *p2.Time = &x.Since }
func _(x *p0.Disabled) { var _ *int64 = &x.Spec }

const _ = p0.Drop
const _ = p0.Dropped

var _ p0.Entry

func _(x *p0.Entry) { var _ **p0.Need = &x.Cursor }
func _(x *p0.Entry) { var _ *[]string = &x.Refs }
func _()            { var _ error = p0.ErrNoEvent }
func _()            { var _ error = p0.ErrRefused }
func _()            { var _ error = p0.ErrWrong }

var _ p0.Fate

func _(x *p0.Fate) { var _ *p0.Delivery = &x.Delivery }
func _(x *p0.Fate) { var _ *int = &x.Attempts }
func _(x *p0.Fate) { var _ *[]p0.Attempt = &x.Recent }
func _(x *p0.Fate) { var _ func() string = x.Name }

const _ = p0.InDoubt
const _ = p0.Kind

var _ p0.LossRecorder

func _(x *p0.LossRecorder) {
	var _ func(ctx p3.Context, batch string, reason string, deleted []p1.Listed, readers map[string][]string, entries map[string][]string) (affected int, _ error) = x.Count
}
func _(x *p0.LossRecorder) { var _ func(ctx p3.Context) error = x.Flush }

var _ p0.Losses

func _(x *p0.Losses) { var _ *int = &x.Events }
func _(x *p0.Losses) { var _ *int = &x.Unsettled }
func _(x *p0.Losses) { var _ *int = &x.Uncounted }
func _(x *p0.Losses) { var _ *string = &x.From }
func _(x *p0.Losses) { var _ *string = &x.To }
func _(x *p0.Losses) { var _ *p2.Time = &x.Last }
func _(x *p0.Losses) { var _ *string = &x.Reason }
func _(x *p0.Losses) { var _ func() string = x.String }

var _ p0.Need

func _(x *p0.Need) { var _ *[]string = &x.Topics }
func _(x *p0.Need) { var _ *p1.Position = &x.After }
func _(x *p0.Need) { var _ *bool = &x.Idle }
func _(x *p0.Need) { var _ *p2.Time = &x.FailingSince }

var _ func(spec []byte, created int64, cursor *p0.Need) []p0.Need = p0.NeedsOf
var _ func(o p0.Options) *p0.Runner = p0.New
var _ func(store *p4.Store, fence p5.Guard, meter p6.Meter, logger *p7.Logger) *p0.LossRecorder = p0.NewLossRecorder
var _ func(store *p4.Store) *p0.Operator = p0.NewOperator
var _ p0.Operator

func _(x *p0.Operator) { var _ func(ctx p3.Context, p *p0.Plan) (done int, err error) = x.Carry }
func _(x *p0.Operator) { var _ func(ctx p3.Context, id string, name string) (p0.Fate, error) = x.Find }
func _(x *p0.Operator) { var _ func(ctx p3.Context, id string) (p0.Deliveries, error) = x.Look }
func _(x *p0.Operator) {
	var _ func(ctx p3.Context, id string, do p0.Action, c p0.Choice) (*p0.Plan, error) = x.Plan
}
func _(x *p0.Operator) {
	var _ func(ctx p3.Context, do p0.Action, all p0.State) (map[string]*p0.Plan, error) = x.PlanAll
}
func _(x *p0.Operator) { var _ func(ctx p3.Context, id string) (n int, err error) = x.Retry }
func _(x *p0.Operator) {
	var _ func(ctx p3.Context, id string, e p0.TestEvent) (p0.TestResult, error) = x.Test
}

var _ p0.Options

func _(x *p0.Options) { var _ **p1.Log = &x.Log }
func _(x *p0.Options) { var _ **p8.Book = &x.Book }
func _(x *p0.Options) { var _ **p9.Clients = &x.Clients }
func _(x *p0.Options) { var _ **p10.Conns = &x.NATS }
func _(x *p0.Options) { var _ *string = &x.Agent }
func _(x *p0.Options) { var _ *string = &x.Host }
func _(x *p0.Options) { var _ *p6.Meter = &x.Meter }
func _(x *p0.Options) { var _ **p7.Logger = &x.Logger }
func _(x *p0.Options) { var _ **p6.Budgets = &x.Budgets }
func _(x *p0.Options) { var _ *func(p3.Context, []p1.Event) []p1.Receipt = &x.Publish }

var _ func(text string) (states []p0.State, err error) = p0.ParseStates

const _ = p0.Pending

var _ p0.Plan

func _(x *p0.Plan) { var _ *p0.Action = &x.Do }
func _(x *p0.Plan) { var _ *[]p0.Delivery = &x.Events }
func _(x *p0.Plan) { var _ *string = &x.After }
func _(x *p0.Plan) { var _ *string = &x.Until }
func _(x *p0.Plan) { var _ *int = &x.Again }
func _(x *p0.Plan) { var _ **p0.Disabled = &x.Disabled }
func _(x *p0.Plan) { var _ *int = &x.Gone }
func _(x *p0.Plan) { var _ *int = &x.Withheld }
func _(x *p0.Plan) { var _ *int = &x.Unchecked }

var _ func(name string, value []byte) p0.Entry = p0.ReadEntry

const _ = p0.Replay

var _ p0.Runner

func _(x *p0.Runner) { var _ func(raw p11.RawMessage) error = x.Check }
func _(x *p0.Runner) { var _ func(ctx p3.Context, c p5.Claim) (err error) = x.Run }

const _ = p0.Sending
const _ = p0.Skipped

var _ p0.SkippedRange

func _(x *p0.SkippedRange) { var _ *string = &x.After }
func _(x *p0.SkippedRange) { var _ *string = &x.Until }
func _(x *p0.SkippedRange) { var _ *int = &x.Events }
func _(x *p0.SkippedRange) { var _ *p2.Time = &x.Since }
func _(x *p0.SkippedRange) { var _ *string = &x.Reason }
func _(x *p0.SkippedRange) { var _ *string = &x.Replay }

var _ p0.State
var _ func() []p0.State = p0.States
var _ p0.TestEvent

func _(x *p0.TestEvent) { var _ *string = &x.Type }
func _(x *p0.TestEvent) { var _ *p11.RawMessage = &x.Data }

var _ p0.TestResult

func _(x *p0.TestResult) { var _ *string = &x.ID }
func _(x *p0.TestResult) { var _ *bool = &x.Delivered }
func _(x *p0.TestResult) { var _ *string = &x.Took }
func _(x *p0.TestResult) { var _ *int = &x.Status }
func _(x *p0.TestResult) { var _ *string = &x.Error }
func _(x *p0.TestResult) { var _ *string = &x.Response }

const _ = p0.TrimmedName
const _ = p0.Unknown
const _ = p0.Waiting
