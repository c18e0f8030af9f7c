// Code generated from the exported names of a released main. DO NOT EDIT.

package surface

import (
	p4 "context"
	p3 "github.com/drm-cluster/drm/cluster"
	p2 "github.com/drm-cluster/drm/resources"
	p7 "github.com/drm-cluster/drm/resources/natsconn"
	p6 "github.com/drm-cluster/drm/resources/post"
	p8 "github.com/drm-cluster/drm/resources/redisconn"
	p0 "github.com/drm-cluster/drm/sink"
	p5 "io"
	p1 "time"
)

func _[T any]()                { var _ p0.Buffer[T] }
func _[T any](x *p0.Buffer[T]) { var _ *p0.Sink = &x.Sink }
func _[T any](x *p0.Buffer[T]) { var _ func(completeUntil *p1.Time) = x.Close }
func _[T any](x *p0.Buffer[T]) { var _ func() error = x.Flush }
func _[T any](x *p0.Buffer[T]) { var _ func(err error) = x.Judge }
func _[T any](x *p0.Buffer[T]) { var _ func() p1.Duration = x.MaxWait }
func _[T any](x *p0.Buffer[T]) { var _ func(g p2.Gap) = x.Note }
func _[T any](x *p0.Buffer[T]) { var _ func(g p2.Gap, wait p1.Duration) = x.NoteWithin }
func _[T any](x *p0.Buffer[T]) {
	var _ func(set *p0.Set, to p0.Spec, spec *p0.BufferSpec, c p3.Claim, owner p0.Owner[T]) = x.Open
}
func _[T any](x *p0.Buffer[T]) { var _ func(ctx p4.Context, g *p2.Gap, items []T) error = x.Pass }
func _[T any](x *p0.Buffer[T]) { var _ func(ctx p4.Context, item T) error = x.Push }
func _[T any](x *p0.Buffer[T]) { var _ func(c p3.Condition) = x.Show }
func _[T any](x *p0.Buffer[T]) { var _ func(state string, reason error) = x.ShowTrying }
func _[T any](x *p0.Buffer[T]) { var _ func() p1.Time = x.Waited }

var _ p0.BufferSpec

func _(x *p0.BufferSpec) { var _ *int = &x.MaxMessages }
func _(x *p0.BufferSpec) { var _ *p2.Size = &x.MaxBytes }
func _(x *p0.BufferSpec) { var _ *string = &x.OnFull }

var _ p0.EndedError

func _(x *p0.EndedError) { var _ *int = &x.Done }
func _(x *p0.EndedError) { var _ *error = &x.Err }
func _(x *p0.EndedError) { var _ func() string = x.Error }
func _(x *p0.EndedError) { var _ func() error = x.Unwrap }
func _()                 { var _ error = p0.ErrFull }

const _ = p0.FullBlock
const _ = p0.FullDisconnect
const _ = p0.FullDropNewest
const _ = p0.FullDropOldest

var _ p0.Message

func _(x *p0.Message) { var _ *string = &x.ID }
func _(x *p0.Message) { var _ *string = &x.Source }
func _(x *p0.Message) { var _ *string = &x.Type }
func _(x *p0.Message) { var _ *string = &x.Subject }
func _(x *p0.Message) { var _ *p1.Time = &x.Time }
func _(x *p0.Message) { var _ *[]byte = &x.Data }
func _(x *p0.Message) { var _ *string = &x.ContentType }
func _(x *p0.Message) { var _ *int64 = &x.Epoch }
func _(x *p0.Message) { var _ *uint64 = &x.Seq }
func _(x *p0.Message) { var _ *string = &x.Node }

var _ func(o p0.Options) *p0.Set = p0.NewSet
var _ p0.Options

func _(x *p0.Options) { var _ *p5.Writer = &x.Stdout }
func _(x *p0.Options) { var _ *func(p4.Context, p0.Message) error = &x.Receive }
func _(x *p0.Options) { var _ *func(p4.Context, []p0.Message) error = &x.ReceiveBatch }
func _(x *p0.Options) { var _ **p6.Clients = &x.Clients }
func _(x *p0.Options) { var _ *func(ctx p4.Context, topic string) error = &x.Full }
func _(x *p0.Options) { var _ **p7.Conns = &x.NATS }
func _(x *p0.Options) { var _ **p8.Dialer = &x.Redis }
func _(x *p0.Options) { var _ *string = &x.Dir }
func _(x *p0.Options) { var _ *p2.Meter = &x.Meter }
func _[T any]()       { var _ p0.Owner[T] }

type impl1[T any] struct{}

func (impl1[T]) Dropped(reason string, number int) { panic(0) }
func (impl1[T]) Fill(*p0.Message, *T) bool         { panic(0) }
func (impl1[T]) Missed(p2.Gap) bool                { panic(0) }
func (impl1[T]) Origin() p0.Message                { panic(0) }
func (impl1[T]) Refused(*p0.RefusedError)          { panic(0) }
func (impl1[T]) Report(p3.Condition)               { panic(0) }
func (impl1[T]) Sent(seq uint64)                   { panic(0) }
func (impl1[T]) Size(*T) int                       { panic(0) }
func _[T any]()                                    { var _ p0.Owner[T] = impl1[T]{} }

var _ p0.RefusedError

func _(x *p0.RefusedError) { var _ *int = &x.Messages }
func _(x *p0.RefusedError) { var _ *error = &x.Err }
func _(x *p0.RefusedError) { var _ func() string = x.Error }
func _(x *p0.RefusedError) { var _ func() error = x.Unwrap }

var _ p0.Set

func _(x *p0.Set) { var _ func(ctx p4.Context) error = x.Close }
func _(x *p0.Set) { var _ func(spec p0.Spec, onAttempt func(error)) p0.Sink = x.Open }

var _ p0.Sink

func _(x *p0.Sink) { var _ func() = x.Close }
func _(x *p0.Sink) { var _ func(ctx p4.Context, waiting int, enough <-chan struct{}) = x.Linger }
func _(x *p0.Sink) { var _ func(ctx p4.Context, messages []p0.Message) (_ error) = x.Send }

var _ p0.Spec

func _(x *p0.Spec) { var _ func() error = x.Check }
func _(x *p0.Spec) { var _ func() []string = x.SpecTypes }
func _(x *p0.Spec) { var _ func() string = x.Type }
func _(x *p0.Spec) { var _ func(b []byte) error = x.UnmarshalJSON }
