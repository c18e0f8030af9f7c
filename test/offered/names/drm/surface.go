// Code generated from the exported names of a released main. DO NOT EDIT.

package surface

import (
	p1 "context"
	p10 "encoding/json"
	p0 "github.com/drm-cluster/drm"
	p4 "github.com/drm-cluster/drm/events"
	p9 "github.com/prometheus/client_golang/prometheus"
	p7 "go.etcd.io/etcd/client/v3"
	p6 "iter"
	p8 "log/slog"
	p5 "net"
	p3 "net/http"
	p2 "time"
)

var _ p0.Access

func _(x *p0.Access) { var _ *string = &x.File }
func _(x *p0.Access) { var _ *string = &x.CertFile }
func _(x *p0.Access) { var _ *string = &x.KeyFile }
func _(x *p0.Access) { var _ *string = &x.ClientCAFile }
func _(x *p0.Access) { var _ *string = &x.NodeCAFile }
func _(x *p0.Access) { var _ *bool = &x.ReadOnly }

var _ func(id string) error = p0.CheckID

func _() { var _ error = p0.ErrClosed }
func _() { var _ error = p0.ErrFenced }
func _() { var _ error = p0.ErrLocked }
func _() { var _ error = p0.ErrNotFound }
func _() { var _ error = p0.ErrUnknownOutcome }

var _ p0.Handler

type impl1 struct{}

func (impl1) Hold(ctx p1.Context, r *p0.Resource) error { panic(0) }

var _ p0.Handler = impl1{}
var _ p0.HandlerFunc

func _(x *p0.HandlerFunc) { var _ func(ctx p1.Context, r *p0.Resource) error = x.Hold }

var _ p0.Node

func _(x *p0.Node) { var _ func() error = x.Close }
func _(x *p0.Node) {
	var _ func(ctx p1.Context, name string, schedule string, f func(ctx p1.Context, due p2.Time) error) error = x.Cron
}
func _(x *p0.Node) { var _ func(ctx p1.Context, kind string, id string) (p0.Status, error) = x.Get }
func _(x *p0.Node) { var _ func(kind string, h p0.Handler) = x.Handle }
func _(x *p0.Node) {
	var _ func(kind string, hold func(ctx p1.Context, r *p0.Resource) error) = x.HandleFunc
}
func _(x *p0.Node) { var _ func() p3.Handler = x.Handler }
func _(x *p0.Node) { var _ func() string = x.ID }
func _(x *p0.Node) { var _ func(ctx p1.Context, kind string) ([]p0.Status, error) = x.List }
func _(x *p0.Node) {
	var _ func(ctx p1.Context, name string, f func(ctx p1.Context, epoch int64) error) error = x.Lock
}
func _(x *p0.Node) { var _ func(ctx p1.Context, name string) error = x.PauseSchedule }
func _(x *p0.Node) { var _ func() p3.Handler = x.Probes }
func _(x *p0.Node) { var _ func(ctx p1.Context, all ...p4.Event) ([]p4.Receipt, error) = x.Publish }
func _(x *p0.Node) { var _ func(ctx p1.Context, kind string, id string, spec any) error = x.Put }
func _(x *p0.Node) { var _ func(ctx p1.Context, kind string, id string) error = x.Remove }
func _(x *p0.Node) { var _ func(ctx p1.Context, name string) error = x.RemoveSchedule }
func _(x *p0.Node) { var _ func(ctx p1.Context, name string) error = x.ResumeSchedule }
func _(x *p0.Node) { var _ func(ctx p1.Context, kind string, id string) error = x.Retry }
func _(x *p0.Node) { var _ func(ctx p1.Context) error = x.Run }
func _(x *p0.Node) { var _ func(ctx p1.Context) ([]p0.Schedule, error) = x.Schedules }
func _(x *p0.Node) { var _ func(ctx p1.Context, ln p5.Listener) error = x.Serve }
func _(x *p0.Node) {
	var _ func(name string, hold func(ctx p1.Context, r *p0.Resource) error) = x.Singleton
}
func _(x *p0.Node) { var _ func(ctx p1.Context, kind string, specs map[string]any) error = x.Sync }
func _(x *p0.Node) { var _ func(ctx p1.Context, name string) error = x.TriggerSchedule }
func _(x *p0.Node) {
	var _ func(ctx p1.Context, name string, f func(ctx p1.Context, epoch int64) error) error = x.TryLock
}
func _(x *p0.Node) { var _ func(ctx p1.Context, kind string) p6.Seq2[p0.Status, error] = x.Watch }

var _ func(ctx p1.Context, o p0.Options) (*p0.Node, error) = p0.Open
var _ p0.Options

func _(x *p0.Options) { var _ *[]string = &x.Endpoints }
func _(x *p0.Options) { var _ *p7.Config = &x.Etcd }
func _(x *p0.Options) { var _ *string = &x.Prefix }
func _(x *p0.Options) { var _ *bool = &x.WaitForEtcd }
func _(x *p0.Options) { var _ *string = &x.ID }
func _(x *p0.Options) { var _ *string = &x.Zone }
func _(x *p0.Options) { var _ *map[string]string = &x.Labels }
func _(x *p0.Options) { var _ **int64 = &x.Capacity }
func _(x *p0.Options) { var _ *int64 = &x.Weight }
func _(x *p0.Options) { var _ *bool = &x.NoBalance }
func _(x *p0.Options) { var _ *p2.Duration = &x.TTL }
func _(x *p0.Options) { var _ *p2.Duration = &x.StopTimeout }
func _(x *p0.Options) { var _ *p2.Duration = &x.TakeoverSlack }
func _(x *p0.Options) { var _ *p2.Duration = &x.DrainTimeout }
func _(x *p0.Options) { var _ *p2.Duration = &x.FinishTimeout }
func _(x *p0.Options) { var _ **p8.Logger = &x.Log }
func _(x *p0.Options) { var _ *p9.Registerer = &x.Registerer }
func _(x *p0.Options) { var _ *string = &x.Address }
func _(x *p0.Options) { var _ *[]string = &x.Hosts }
func _(x *p0.Options) { var _ *p0.Access = &x.Access }
func _(x *p0.Options) { var _ *string = &x.Version }
func _(x *p0.Options) { var _ *string = &x.Environment }

var _ func(err error) error = p0.Permanent
var _ p0.Resource

func _(x *p0.Resource) { var _ *string = &x.Kind }
func _(x *p0.Resource) { var _ *string = &x.ID }
func _(x *p0.Resource) { var _ *int64 = &x.Epoch }
func _(x *p0.Resource) { var _ *p10.RawMessage = &x.Spec }
func _(x *p0.Resource) { var _ func() error = x.Err }
func _(x *p0.Resource) { var _ func(ctx p1.Context, name string, into any) error = x.Load }
func _(x *p0.Resource) { var _ func(state string, err error) = x.Report }
func _(x *p0.Resource) { var _ func(ctx p1.Context, name string, value any) error = x.Save }

var _ func(d p2.Duration, err error) error = p0.RetryAfter
var _ p0.Schedule

func _(x *p0.Schedule) { var _ *string = &x.Name }
func _(x *p0.Schedule) { var _ *string = &x.Expression }
func _(x *p0.Schedule) { var _ *string = &x.Phase }
func _(x *p0.Schedule) { var _ *[]string = &x.Problems }
func _(x *p0.Schedule) { var _ *string = &x.Reason }
func _(x *p0.Schedule) { var _ *p2.Time = &x.Next }
func _(x *p0.Schedule) { var _ *[]string = &x.Nodes }
func _(x *p0.Schedule) { var _ *p2.Time = &x.LastSuccess }
func _(x *p0.Schedule) { var _ *[]p0.ScheduledRun = &x.Runs }

var _ p0.ScheduledRun

func _(x *p0.ScheduledRun) { var _ *p2.Time = &x.Due }
func _(x *p0.ScheduledRun) { var _ *string = &x.Result }
func _(x *p0.ScheduledRun) { var _ *string = &x.Error }
func _(x *p0.ScheduledRun) { var _ *string = &x.Node }
func _(x *p0.ScheduledRun) { var _ *p2.Time = &x.Started }
func _(x *p0.ScheduledRun) { var _ *p2.Duration = &x.Duration }
func _(x *p0.ScheduledRun) { var _ **int = &x.ExitCode }
func _(x *p0.ScheduledRun) { var _ *bool = &x.Triggered }
func _(x *p0.ScheduledRun) { var _ *int = &x.Times }
func _(x *p0.ScheduledRun) { var _ *p2.Time = &x.First }

var _ p0.Status

func _(x *p0.Status) { var _ *string = &x.Kind }
func _(x *p0.Status) { var _ *string = &x.ID }
func _(x *p0.Status) { var _ *p10.RawMessage = &x.Spec }
func _(x *p0.Status) { var _ *string = &x.Holder }
func _(x *p0.Status) { var _ *string = &x.Address }
func _(x *p0.Status) { var _ *p2.Time = &x.Since }
func _(x *p0.Status) { var _ *int64 = &x.Epoch }
func _(x *p0.Status) { var _ *string = &x.Phase }
func _(x *p0.Status) { var _ *string = &x.State }
func _(x *p0.Status) { var _ *string = &x.Reason }
func _(x *p0.Status) { var _ *bool = &x.Removed }

var _ func() = p0.Supervise

func _[S any]() {
	var _ func(hold func(ctx p1.Context, r *p0.Resource, spec S) error) p0.Handler = p0.Typed[S]
}
