// Code generated from the exported names of a released main. DO NOT EDIT.

package surface

import (
	p5 "context"
	p3 "encoding/json"
	p6 "github.com/drm-cluster/drm/cluster"
	p4 "github.com/drm-cluster/drm/resources"
	p1 "github.com/drm-cluster/drm/resources/pull"
	p0 "github.com/drm-cluster/drm/resources/source"
	p2 "github.com/drm-cluster/drm/state"
)

const _ = p0.Kind

var _ func(o p0.Options) *p0.Runner = p0.New
var _ p0.Options

func _(x *p0.Options) { var _ **p1.Set = &x.Pulls }
func _(x *p0.Options) { var _ **p2.Book = &x.Book }
func _(x *p0.Options) { var _ *[]string = &x.Kinds }
func _(x *p0.Options) { var _ *func() []string = &x.Others }
func _(x *p0.Options) { var _ *func(kind string, spec p3.RawMessage) error = &x.Check }
func _(x *p0.Options) { var _ *p4.Meter = &x.Meter }

var _ p0.Runner

func _(x *p0.Runner) { var _ func(raw p3.RawMessage) error = x.Check }
func _(x *p0.Runner) { var _ func(ctx p5.Context, c p6.Claim) error = x.Run }
