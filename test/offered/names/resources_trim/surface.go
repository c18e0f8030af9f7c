// Code generated from the exported names of a released main. DO NOT EDIT.

package surface

import (
	p1 "context"
	p9 "encoding/json"
	p2 "github.com/drm-cluster/drm/cluster"
	p3 "github.com/drm-cluster/drm/events"
	p4 "github.com/drm-cluster/drm/lease"
	p7 "github.com/drm-cluster/drm/resources"
	p8 "github.com/drm-cluster/drm/resources/natsconn"
	p0 "github.com/drm-cluster/drm/resources/trim"
	p6 "github.com/drm-cluster/drm/state"
	p5 "log/slog"
)

var _ func() []byte = p0.Default
var _ p0.Gate

func _(x *p0.Gate) { var _ func(ctx p1.Context, topic string) error = x.Full }
func _()           { var _ p2.Key = p0.Key }

const _ = p0.Kind

var _ func(o p0.Options) *p0.Runner = p0.New
var _ func(log *p3.Log, store *p4.Store, maxBacklog int, logger *p5.Logger) *p0.Gate = p0.NewGate
var _ p0.Options

func _(x *p0.Options) { var _ **p4.Store = &x.Store }
func _(x *p0.Options) { var _ **p6.Book = &x.Book }
func _(x *p0.Options) { var _ **p3.Log = &x.Log }
func _(x *p0.Options) { var _ *func() p2.Instant = &x.Clock }
func _(x *p0.Options) { var _ *p7.Meter = &x.Meter }
func _(x *p0.Options) { var _ **p5.Logger = &x.Logger }
func _(x *p0.Options) { var _ **p8.Conns = &x.NATS }

var _ func(ctx p1.Context, store *p4.Store) error = p0.Provide
var _ p0.Runner

func _(x *p0.Runner) { var _ func(raw p9.RawMessage) error = x.Check }
func _(x *p0.Runner) { var _ func(ctx p1.Context, c p2.Claim) error = x.Run }
