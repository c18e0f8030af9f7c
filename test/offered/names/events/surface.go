// Code generated from the exported names of a released main. DO NOT EDIT.

package surface

import (
	p1 "context"
	p4 "github.com/drm-cluster/drm/cluster"
	p0 "github.com/drm-cluster/drm/events"
	p2 "github.com/drm-cluster/drm/lease"
	p5 "log/slog"
	p3 "time"
)

var _ func(ctx p1.Context, store *p2.Store) bool = p0.AllRead
var _ func(name string) error = p0.CheckTopic
var _ func(path string) string = p0.ClaimOn

func _() { var _ error = p0.ErrAnother }
func _() { var _ error = p0.ErrClosed }
func _() { var _ error = p0.ErrConflict }
func _() { var _ error = p0.ErrFull }
func _() { var _ error = p0.ErrGap }
func _() { var _ error = p0.ErrGone }
func _() { var _ error = p0.ErrInvalid }
func _() { var _ error = p0.ErrNoTimes }
func _() { var _ error = p0.ErrTooLarge }

var _ p0.Event

func _(x *p0.Event) { var _ *string = &x.Topic }
func _(x *p0.Event) { var _ *string = &x.ID }
func _(x *p0.Event) { var _ *string = &x.OwnID }
func _(x *p0.Event) { var _ *p0.Position = &x.At }
func _(x *p0.Event) { var _ *string = &x.Type }
func _(x *p0.Event) { var _ *string = &x.Source }
func _(x *p0.Event) { var _ *string = &x.Subject }
func _(x *p0.Event) { var _ *string = &x.Schema }
func _(x *p0.Event) { var _ *p3.Time = &x.Time }
func _(x *p0.Event) { var _ *map[string]string = &x.Extensions }
func _(x *p0.Event) { var _ *map[string]bool = &x.Bare }
func _(x *p0.Event) { var _ *string = &x.ContentType }
func _(x *p0.Event) { var _ *[]byte = &x.Data }
func _(x *p0.Event) { var _ *p3.Time = &x.Published }
func _(x *p0.Event) { var _ *string = &x.Aside }
func _(x *p0.Event) { var _ func(id string) = x.Call }
func _(x *p0.Event) { var _ func() ([]byte, error) = x.MarshalJSON }
func _(x *p0.Event) { var _ func() string = x.Ref }
func _(x *p0.Event) { var _ func(name string, text string) (err error) = x.Set }
func _(x *p0.Event) { var _ func(id string) = x.SetID }

var _ p0.Excerpt

func _(x *p0.Excerpt) { var _ *[]p0.Event = &x.Events }
func _(x *p0.Excerpt) { var _ *bool = &x.More }

var _ p0.Feed

func _(x *p0.Feed) { var _ func() = x.Close }
func _(x *p0.Feed) { var _ func() int = x.CountLost }
func _(x *p0.Feed) { var _ func() bool = x.IsDrained }
func _(x *p0.Feed) { var _ func(ctx p1.Context, limit int) ([]p0.Event, error) = x.Next }
func _(x *p0.Feed) { var _ func(name string) = x.Own }

const _ = p0.Form

var _ func(r p4.Record) p0.Event = p0.FromRecord
var _ p0.GapError

func _(x *p0.GapError) { var _ *p0.Position = &x.From }
func _(x *p0.GapError) { var _ *p0.Position = &x.To }
func _(x *p0.GapError) { var _ func() string = x.Error }
func _(x *p0.GapError) { var _ func(target error) bool = x.Is }

var _ func(id string) string = p0.IDOf
var _ func(ctx p1.Context, store *p2.Store, topics []string, each func(p0.Listed) error) error = p0.List
var _ p0.Listed

func _(x *p0.Listed) { var _ *string = &x.Topic }
func _(x *p0.Listed) { var _ *string = &x.ID }
func _(x *p0.Listed) { var _ *p0.Position = &x.At }
func _(x *p0.Listed) { var _ *string = &x.Path }
func _(x *p0.Listed) { var _ func() string = x.Ref }

var _ p0.Log

func _(x *p0.Log) { var _ func() map[string]int = x.Backlogs }
func _(x *p0.Log) { var _ func(topic string, after p0.Position, limit int) bool = x.Exceeds }
func _(x *p0.Log) { var _ func(ctx p1.Context, ref string) (p0.Event, error) = x.Get }
func _(x *p0.Log) { var _ func(ref string) bool = x.IsGone }
func _(x *p0.Log) {
	var _ func(ctx p1.Context, topics []string, each func(p0.Listed) error) error = x.List
}
func _(x *p0.Log) { var _ func(ctx p1.Context, k p4.Key) (p0.Position, error) = x.Origin }
func _(x *p0.Log) { var _ func(ctx p1.Context) error = x.Run }
func _(x *p0.Log) { var _ func(topics []string, after p0.Position) *p0.Feed = x.Subscribe }
func _(x *p0.Log) { var _ func() (n int) = x.Unread }

var _ func(ctx p1.Context, store *p2.Store, topic string, after *p0.Position, limit int) (p0.Excerpt, error) = p0.Look
var _ func(glob string, s string) bool = p0.Match

const _ = p0.MaxBytes
const _ = p0.MaxRetention

var _ func(store *p2.Store) *p0.Publisher = p0.NewPublisher

func _[T any]() { var _ func(limit int, compare func(a T, b T) int) *p0.Window[T] = p0.NewWindow[T] }

var _ func(topic string, id string, at int64, value []byte) p0.Event = p0.Of
var _ func(topic string, at int64, header map[string][]string, value []byte) p0.Event = p0.OfMessage
var _ func(store *p2.Store, o p0.Options) *p0.Log = p0.Open
var _ p0.Options

func _(x *p0.Options) { var _ *int64 = &x.Memory }
func _(x *p0.Options) { var _ **p5.Logger = &x.Log }

var _ func(s string) (p0.Position, error) = p0.ParsePosition
var _ func(ref string) (topic string, id string, at p0.Position, err error) = p0.ParseRef
var _ p0.Position

func _(x *p0.Position) { var _ *int64 = &x.Rev }
func _(x *p0.Position) { var _ *string = &x.Name }
func _(x *p0.Position) { var _ func(other p0.Position) int = x.Compare }
func _(x *p0.Position) { var _ func() string = x.String }

var _ p0.Publisher

func _(x *p0.Publisher) { var _ func(ctx p1.Context, es []p0.Event) []p0.Receipt = x.Publish }

var _ func(ctx p1.Context, store *p2.Store, l p0.Listed) (p0.Event, error) = p0.Read
var _ func(header map[string][]string, data []byte) (p0.Event, error) = p0.ReadHeaders
var _ func(body []byte) (p0.Event, error) = p0.ReadJSON
var _ p0.Receipt

func _(x *p0.Receipt) { var _ *string = &x.ID }
func _(x *p0.Receipt) { var _ *p0.Position = &x.At }
func _(x *p0.Receipt) { var _ *bool = &x.Duplicate }
func _(x *p0.Receipt) { var _ *error = &x.Err }
func _(x *p0.Receipt) { var _ *p0.Event = &x.Found }

const _ = p0.Root

var _ func(ctx p1.Context, store *p2.Store, topics []string, t p3.Time) (p0.Position, error) = p0.Since
var _ func(name string) string = p0.TopicOf

func _[T any]()                { var _ p0.Window[T] }
func _[T any](x *p0.Window[T]) { var _ func(v T) = x.Add }
func _[T any](x *p0.Window[T]) { var _ func() (first []T, more bool) = x.First }
