// Code generated from the exported names of a released main. DO NOT EDIT.

package surface

import (
	p4 "context"
	p2 "encoding/json"
	p1 "github.com/drm-cluster/drm"
	p0 "github.com/drm-cluster/drm/kinds"
	p5 "io"
	p3 "time"
)

var _ func(n *p1.Node, o p0.Options) = p0.Add
var _ func(kind string, spec p2.RawMessage) error = p0.Check
var _ p0.Message

func _(x *p0.Message) { var _ *string = &x.ID }
func _(x *p0.Message) { var _ *string = &x.Source }
func _(x *p0.Message) { var _ *string = &x.Type }
func _(x *p0.Message) { var _ *string = &x.Subject }
func _(x *p0.Message) { var _ *p3.Time = &x.Time }
func _(x *p0.Message) { var _ *[]byte = &x.Data }
func _(x *p0.Message) { var _ *string = &x.ContentType }
func _(x *p0.Message) { var _ *int64 = &x.Epoch }
func _(x *p0.Message) { var _ *uint64 = &x.Seq }
func _(x *p0.Message) { var _ *string = &x.Node }

var _ func() []string = p0.Names
var _ p0.Options

func _(x *p0.Options) { var _ *func(ctx p4.Context, m p0.Message) error = &x.Receive }
func _(x *p0.Options) { var _ *func(ctx p4.Context, batch []p0.Message) error = &x.ReceiveBatch }
func _(x *p0.Options) { var _ *p5.Writer = &x.Stdout }
func _(x *p0.Options) { var _ *bool = &x.AllowPrivate }
func _(x *p0.Options) { var _ *bool = &x.AllowLoopback }
func _(x *p0.Options) { var _ *string = &x.SinkDir }
func _(x *p0.Options) { var _ *[]string = &x.SecretDirs }
func _(x *p0.Options) { var _ *int = &x.MaxBacklog }
func _(x *p0.Options) { var _ *[]string = &x.ResourceMetrics }

var _ func(kind string) (map[string]any, error) = p0.Schema
