// Code generated from the exported names of a released main. DO NOT EDIT.

package surface

import (
	p3 "context"
	p4 "github.com/drm-cluster/drm/events"
	p1 "github.com/drm-cluster/drm/resources/natsconn"
	p0 "github.com/drm-cluster/drm/resources/natslog"
	p2 "time"
)

var _ func(kind string, id string) string = p0.ConsumerFor
var _ func(spec *p0.Spec, o p0.Options) *p0.Stream = p0.Open
var _ p0.Options

func _(x *p0.Options) { var _ **p1.Conns = &x.Conns }
func _(x *p0.Options) { var _ *string = &x.Consumer }
func _(x *p0.Options) { var _ *int = &x.Room }
func _(x *p0.Options) { var _ *p2.Duration = &x.AckWait }
func _(x *p0.Options) { var _ *func() bool = &x.Newest }

var _ p0.Spec

func _(x *p0.Spec) { var _ *p1.Target = &x.Target }
func _(x *p0.Spec) { var _ *string = &x.Type }
func _(x *p0.Spec) { var _ *string = &x.Stream }
func _(x *p0.Spec) { var _ *[]string = &x.Subjects }
func _(x *p0.Spec) { var _ *string = &x.Consumer }
func _(x *p0.Spec) { var _ *int = &x.MaxAckPending }
func _(x *p0.Spec) { var _ *string = &x.APIPrefix }
func _(x *p0.Spec) { var _ *string = &x.Domain }
func _(x *p0.Spec) { var _ func() error = x.Check }
func _(x *p0.Spec) { var _ func() string = x.Name }

var _ p0.Stream

func _(x *p0.Stream) { var _ func() = x.Close }
func _(x *p0.Stream) { var _ func(ctx p3.Context, ref string) (p4.Event, error) = x.Get }
func _(x *p0.Stream) { var _ func(ctx p3.Context, limit int) ([]p4.Event, error) = x.Next }
func _(x *p0.Stream) { var _ func(ctx p3.Context) (p4.Position, error) = x.Origin }
func _(x *p0.Stream) {
	var _ func(ctx p3.Context, owner string, successor *p0.Stream, confirm func() error) (deleted bool, err error) = x.ReleaseConsumer
}
func _(x *p0.Stream) { var _ func(after p4.Position) = x.Seek }
func _(x *p0.Stream) { var _ func(refs []string) = x.Settled }
