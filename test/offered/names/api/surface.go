// Code generated from the exported names of a released main. DO NOT EDIT.

package surface

import (
	p4 "context"
	p0 "github.com/drm-cluster/drm/api"
	p1 "github.com/drm-cluster/drm/cluster"
	p6 "github.com/drm-cluster/drm/events"
	p7 "github.com/drm-cluster/drm/resources/webhook"
	p3 "log/slog"
	p2 "net"
	p5 "net/http"
)

var _ p0.Access

func _(x *p0.Access) { var _ func() bool = x.Asks }
func _(x *p0.Access) { var _ func(n *p1.Node) = x.Describe }
func _(x *p0.Access) { var _ func(ln p2.Listener) p2.Listener = x.Listen }
func _(x *p0.Access) { var _ func() bool = x.Secure }
func _(x *p0.Access) { var _ func(at p2.Addr) []string = x.Warnings }

var _ p0.AccessOptions

func _(x *p0.AccessOptions) { var _ *string = &x.CertFile }
func _(x *p0.AccessOptions) { var _ *string = &x.KeyFile }
func _(x *p0.AccessOptions) { var _ *string = &x.ClientCAFile }
func _(x *p0.AccessOptions) { var _ *string = &x.NodeCAFile }
func _(x *p0.AccessOptions) { var _ *string = &x.RightsFile }
func _(x *p0.AccessOptions) { var _ *bool = &x.ReadOnly }
func _(x *p0.AccessOptions) { var _ **p3.Logger = &x.Log }

var _ p0.Caller

func _(x *p0.Caller) { var _ *string = &x.CAFile }
func _(x *p0.Caller) { var _ *string = &x.CertFile }
func _(x *p0.Caller) { var _ *string = &x.KeyFile }
func _(x *p0.Caller) { var _ *string = &x.Token }
func _(x *p0.Caller) {
	var _ func(ctx p4.Context, node p1.Node, path string, by string, into any) error = x.Read
}
func _(x *p0.Caller) {
	var _ func(ctx p4.Context, to p1.ResourceInfo, contentType string, message []byte, by string) (*p5.Response, error) = x.Send
}

var _ p0.Cluster

func _(x *p0.Cluster) { var _ *func() p1.Stats = &x.Stats }
func _(x *p0.Cluster) { var _ *func(p4.Context) (p1.ClusterInfo, error) = &x.Info }
func _(x *p0.Cluster) { var _ *func(p4.Context, p1.Key) (p1.ResourceInfo, bool, error) = &x.Resource }
func _(x *p0.Cluster) {
	var _ *func(ctx p4.Context, kind string, after p1.Key, limit int) ([]p1.ResourceInfo, error) = &x.Resources
}
func _(x *p0.Cluster) {
	var _ *func(ctx p4.Context, keys []p1.Key) (found []p1.ResourceInfo, rev int64, err error) = &x.Find
}
func _(x *p0.Cluster) { var _ *func(p4.Context, []p1.Op) (p1.Answer, error) = &x.Commit }
func _(x *p0.Cluster) {
	var _ *func(ctx p4.Context, below string, each func(p1.Record)) error = &x.List
}
func _(x *p0.Cluster) { var _ *func(p4.Context) (*p1.Snapshot, error) = &x.Look }

var _ func(ctx p4.Context, addr string) error = p0.Debug
var _ func(o p0.Options) p5.Handler = p0.New
var _ func(c p0.Caller) *p0.Caller = p0.NewCaller
var _ func(o p0.Options) p5.Handler = p0.NewProbes
var _ func(o p0.AccessOptions) (*p0.Access, error) = p0.OpenAccess
var _ p0.Options

func _(x *p0.Options) { var _ *p0.Cluster = &x.Cluster }
func _(x *p0.Options) { var _ *func(p4.Context, []p6.Event) []p6.Receipt = &x.Publish }
func _(x *p0.Options) { var _ *func(ctx p4.Context, topic string) error = &x.Full }
func _(x *p0.Options) {
	var _ *func(ctx p4.Context, topic string, after *p6.Position, most int) (p6.Excerpt, error) = &x.Look
}
func _(x *p0.Options) { var _ **p7.Operator = &x.Webhooks }
func _(x *p0.Options) {
	var _ *func(ctx p4.Context, id string, data []byte, binary bool) (epoch int64, err error) = &x.Send
}
func _(x *p0.Options) { var _ *func() error = &x.Trouble }
func _(x *p0.Options) { var _ *p5.Handler = &x.Metrics }
func _(x *p0.Options) { var _ *string = &x.Node }
func _(x *p0.Options) { var _ *string = &x.Version }
func _(x *p0.Options) { var _ *string = &x.Prefix }
func _(x *p0.Options) { var _ *[]string = &x.AllowedHosts }
func _(x *p0.Options) { var _ **p0.Access = &x.Access }
func _(x *p0.Options) { var _ **p3.Logger = &x.Log }

var _ func(ctx p4.Context, ln p2.Listener, handler p5.Handler) error = p0.Serve
