// Code generated from the exported names of a released main. DO NOT EDIT.

package surface

import (
	p4 "context"
	p8 "github.com/drm-cluster/drm/cluster"
	p6 "github.com/drm-cluster/drm/resources"
	p5 "github.com/drm-cluster/drm/resources/post"
	p0 "github.com/drm-cluster/drm/resources/pull"
	p7 "log/slog"
	p2 "net/http"
	p1 "net/url"
	p3 "time"
)

var _ p0.Answer

func _(x *p0.Answer) { var _ **p1.URL = &x.URL }
func _(x *p0.Answer) { var _ *int = &x.Status }
func _(x *p0.Answer) { var _ *p2.Header = &x.Header }
func _(x *p0.Answer) { var _ *[]byte = &x.Body }
func _(x *p0.Answer) { var _ *bool = &x.Unchanged }
func _(x *p0.Answer) { var _ *bool = &x.Streamed }
func _(x *p0.Answer) { var _ *p0.Validators = &x.Validators }
func _(x *p0.Answer) { var _ *p3.Duration = &x.Asked }
func _(x *p0.Answer) { var _ func() map[string]string = x.Headers }

var _ func() p0.Spec = p0.Defaults
var _ p0.Event

func _(x *p0.Event) { var _ *string = &x.ID }
func _(x *p0.Event) { var _ *string = &x.Name }
func _(x *p0.Event) { var _ *[]byte = &x.Data }

var _ p0.Last

func _(x *p0.Last) { var _ *p3.Time = &x.At }
func _(x *p0.Last) { var _ *p3.Time = &x.Until }

const _ = p0.Long

var _ p0.Loop

func _(x *p0.Loop) { var _ func() (string, error) = x.Address }
func _(x *p0.Loop) { var _ func(ctx p4.Context, q p0.Question) (*p0.Answer, error) = x.Ask }
func _(x *p0.Loop) {
	var _ func(ctx p4.Context, url string, v p0.Validators) (*p0.Answer, error) = x.Get
}
func _(x *p0.Loop) { var _ func(poll func(began p3.Time) (p0.Outcome, error)) error = x.Poll }
func _(x *p0.Loop) { var _ func(poll func(began p3.Time) (p0.Outcome, error)) error = x.Run }
func _(x *p0.Loop) { var _ func(err error) = x.SinkTrouble }

var _ func(o p0.Options) *p0.Set = p0.NewSet
var _ p0.Options

func _(x *p0.Options) { var _ **p5.Clients = &x.Clients }
func _(x *p0.Options) { var _ **p6.Budgets = &x.Budgets }
func _(x *p0.Options) { var _ *string = &x.Agent }
func _(x *p0.Options) { var _ *p6.Meter = &x.Meter }
func _(x *p0.Options) { var _ **p7.Logger = &x.Log }

var _ p0.Outcome

func _(x *p0.Outcome) { var _ *error = &x.Err }
func _(x *p0.Outcome) { var _ *p3.Duration = &x.Asked }

var _ p0.Question

func _(x *p0.Question) { var _ *string = &x.URL }
func _(x *p0.Question) { var _ *[]byte = &x.Body }
func _(x *p0.Question) { var _ *p0.Validators = &x.Validators }
func _(x *p0.Question) { var _ *func([]p0.Event) error = &x.Events }
func _(x *p0.Question) { var _ *string = &x.LastID }
func _(x *p0.Question) { var _ *func(*p5.Request) error = &x.Prepare }

var _ p0.Set

func _(x *p0.Set) {
	var _ func(ctx p4.Context, spec *p0.Spec, c p8.Claim, last p0.Last) *p0.Loop = x.Loop
}

var _ p0.Spec

func _(x *p0.Spec) { var _ *p5.Endpoint = &x.Endpoint }
func _(x *p0.Spec) { var _ *string = &x.Method }
func _(x *p0.Spec) { var _ *string = &x.Body }
func _(x *p0.Spec) { var _ *p6.Network = &x.Network }
func _(x *p0.Spec) { var _ *p8.Duration = &x.Interval }
func _(x *p0.Spec) { var _ *p8.Duration = &x.MinInterval }
func _(x *p0.Spec) { var _ *float64 = &x.Jitter }
func _(x *p0.Spec) { var _ *bool = &x.Splay }
func _(x *p0.Spec) { var _ *bool = &x.Align }
func _(x *p0.Spec) { var _ *p8.Duration = &x.Timeout }
func _(x *p0.Spec) { var _ *bool = &x.Conditional }
func _(x *p0.Spec) { var _ *bool = &x.RespectCacheControl }
func _(x *p0.Spec) { var _ *p8.Duration = &x.RetryAfterMax }
func _(x *p0.Spec) { var _ *[]p6.Statuses = &x.SuccessStatus }
func _(x *p0.Spec) { var _ *p6.Size = &x.MaxBody }
func _(x *p0.Spec) { var _ func() (string, error) = x.Address }
func _(x *p0.Spec) { var _ func() error = x.Check }
func _(x *p0.Spec) { var _ func(n *p6.Network, field string, raw string) error = x.CheckURL }

const _ = p0.StateBehind
const _ = p0.StatePartial
const _ = p0.StateReady
const _ = p0.StateThrottled

var _ p0.Trouble

func _(x *p0.Trouble) { var _ *string = &x.State }
func _(x *p0.Trouble) { var _ *p3.Duration = &x.Asked }
func _(x *p0.Trouble) { var _ *error = &x.Err }
func _(x *p0.Trouble) { var _ **p0.Answer = &x.Answer }
func _(x *p0.Trouble) { var _ *bool = &x.Progressed }
func _(x *p0.Trouble) { var _ func() string = x.Error }
func _(x *p0.Trouble) { var _ func() error = x.Unwrap }

var _ p0.Validators

func _(x *p0.Validators) { var _ *string = &x.ETag }
func _(x *p0.Validators) { var _ *string = &x.LastModified }
