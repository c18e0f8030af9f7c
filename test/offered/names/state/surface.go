// Code generated from the exported names of a released main. DO NOT EDIT.

package surface

import (
	p3 "context"
	p2 "github.com/drm-cluster/drm/cluster"
	p4 "github.com/drm-cluster/drm/lease"
	p0 "github.com/drm-cluster/drm/state"
	p1 "log/slog"
	p5 "time"
)

var _ p0.Ask

func _(x *p0.Ask) { var _ *string = &x.Name }
func _(x *p0.Ask) { var _ *[]byte = &x.Value }
func _(x *p0.Ask) { var _ *int64 = &x.Rev }

var _ p0.Book

func _(x *p0.Book) { var _ func() *p1.Logger = x.Logger }
func _(x *p0.Book) { var _ func(c p2.Claim) *p0.Page = x.Page }
func _(x *p0.Book) { var _ func(ctx p3.Context) error = x.Run }
func _(x *p0.Book) { var _ func() p0.Store = x.Store }

var _ p0.Change

func _(x *p0.Change) { var _ *string = &x.Name }
func _(x *p0.Change) { var _ *[]byte = &x.Value }
func _(x *p0.Change) { var _ *bool = &x.Delete }

var _ p0.Edit

func _(x *p0.Edit) { var _ *p2.Key = &x.Key }
func _(x *p0.Edit) { var _ *int64 = &x.Rev }
func _(x *p0.Edit) { var _ *[]byte = &x.Spec }
func _(x *p0.Edit) { var _ *bool = &x.Remove }
func _(x *p0.Edit) { var _ *p0.Change = &x.Record }
func _(x *p0.Edit) { var _ *p2.Op = &x.Also }
func _()           { var _ error = p0.ErrClosed }
func _()           { var _ error = p0.ErrFenced }
func _()           { var _ error = p0.ErrNotRun }
func _()           { var _ error = p0.ErrUnanswered }
func _()           { var _ error = p0.ErrUnknownOutcome }
func _()           { var _ error = p0.ErrUnsettled }

const _ = p0.Fenced

var _ func(ctx p3.Context, store *p4.Store, k p2.Key) ([]p0.Record, error) = p0.Load

const _ = p0.MaxChanges

var _ func(store p0.Store, o p0.Options) *p0.Book = p0.New

const _ = p0.NoticesRoot

var _ func(store *p4.Store, o p0.Options) *p0.Book = p0.Open
var _ p0.Options

func _(x *p0.Options) { var _ *func(result string, took p5.Duration) = &x.Wrote }
func _(x *p0.Options) { var _ *func() = &x.Opened }
func _(x *p0.Options) { var _ *func(ctx p3.Context, key p2.Key, rev int64) = &x.Restart }
func _(x *p0.Options) { var _ **p1.Logger = &x.Log }

var _ p0.Page

func _(x *p0.Page) { var _ func(ctx p3.Context, ask p0.Ask, changes ...p0.Change) error = x.Answer }
func _(x *p0.Page) { var _ func(value []byte) = x.AskNextHolder }
func _(x *p0.Page) { var _ func() <-chan struct{} = x.Asked }
func _(x *p0.Page) { var _ func() = x.Close }
func _(x *p0.Page) { var _ func(ctx p3.Context, edits []p0.Edit) (applied []bool, err error) = x.Edit }
func _(x *p0.Page) { var _ func(ctx p3.Context) ([]p0.Record, error) = x.Load }
func _(x *p0.Page) { var _ func(ctx p3.Context) (p0.Record, error) = x.LoadNotice }
func _(x *p0.Page) { var _ func(ctx p3.Context) ([]byte, error) = x.LoadTokens }
func _(x *p0.Page) { var _ func() []p0.Ask = x.Pending }
func _(x *p0.Page) { var _ func(ctx p3.Context) error = x.ProbeTokens }
func _(x *p0.Page) { var _ func(ctx p3.Context, rev int64) (spec p2.Record, err error) = x.ReadSpecAt }
func _(x *p0.Page) {
	var _ func(ctx p3.Context, kind string, prefix string, each func(k p2.Key, spec []byte, rev int64)) error = x.Resources
}
func _(x *p0.Page) { var _ func(ctx p3.Context, rev int64, value []byte) (int64, error) = x.SaveNotice }
func _(x *p0.Page) { var _ func(ctx p3.Context, value []byte, irreplaceable bool) error = x.SaveTokens }
func _(x *p0.Page) { var _ func(ctx p3.Context, changes ...p0.Change) error = x.Write }

var _ p0.Record

func _(x *p0.Record) { var _ *string = &x.Name }
func _(x *p0.Record) { var _ *[]byte = &x.Value }
func _(x *p0.Record) { var _ *int64 = &x.Rev }

var _ func(ctx p3.Context, store *p4.Store, k p2.Key, request any) (rev int64, err error) = p0.Request
var _ func() []string = p0.Results
var _ p0.Store

const _ = p0.TokensRoot
