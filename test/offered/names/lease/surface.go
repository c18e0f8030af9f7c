// Code generated from the exported names of a released main. DO NOT EDIT.

package surface

import (
	p6 "context"
	p2 "crypto/tls"
	p1 "github.com/drm-cluster/drm/cluster"
	p0 "github.com/drm-cluster/drm/lease"
	p3 "google.golang.org/grpc"
	p5 "log/slog"
	p4 "time"
)

var _ func() p1.Instant = p0.Boottime
var _ p0.Config

func _(x *p0.Config) { var _ *[]string = &x.Endpoints }
func _(x *p0.Config) { var _ *string = &x.Prefix }
func _(x *p0.Config) { var _ *string = &x.CACert }
func _(x *p0.Config) { var _ *string = &x.Cert }
func _(x *p0.Config) { var _ *string = &x.Key }
func _(x *p0.Config) { var _ *string = &x.ServerName }
func _(x *p0.Config) { var _ **p2.Config = &x.TLS }
func _(x *p0.Config) { var _ *[]p3.DialOption = &x.DialOptions }
func _(x *p0.Config) { var _ *bool = &x.InsecureSkipVerify }
func _(x *p0.Config) { var _ *bool = &x.InsecureTransport }
func _(x *p0.Config) { var _ *string = &x.User }
func _(x *p0.Config) { var _ *string = &x.Password }
func _(x *p0.Config) { var _ *func() (user string, password string, err error) = &x.RereadLogin }
func _(x *p0.Config) { var _ *p4.Duration = &x.DialTimeout }
func _(x *p0.Config) { var _ *p4.Duration = &x.RequestTimeout }
func _(x *p0.Config) { var _ *p4.Duration = &x.PingEvery }
func _(x *p0.Config) { var _ *p4.Duration = &x.PingTimeout }
func _(x *p0.Config) { var _ *p4.Duration = &x.FreshEvery }
func _(x *p0.Config) { var _ *p4.Duration = &x.ReconcileEvery }
func _(x *p0.Config) { var _ *int = &x.PageSize }
func _(x *p0.Config) { var _ *p4.Duration = &x.TendEvery }
func _(x *p0.Config) { var _ *func(op string, took p4.Duration, err error) = &x.Observe }
func _(x *p0.Config) { var _ *func(reason string) = &x.Notice }
func _(x *p0.Config) { var _ **p5.Logger = &x.Log }
func _(x *p0.Config) { var _ func() error = x.Validate }
func _()             { var _ error = p0.ErrAlarm }
func _()             { var _ error = p0.ErrClosed }
func _()             { var _ error = p0.ErrClustersDiffer }
func _()             { var _ error = p0.ErrForgotten }
func _()             { var _ error = p0.ErrUnfit }

var _ func(lookup func(string) (string, bool)) (p0.Config, error) = p0.FromEnv
var _ func(l p1.Life) p1.Verdict = p0.Judge
var _ func(cfg p0.Config) (*p0.Store, error) = p0.Open
var _ p0.Range

func _(x *p0.Range) { var _ *string = &x.Below }
func _(x *p0.Range) { var _ *bool = &x.KeysOnly }
func _(x *p0.Range) { var _ *bool = &x.Few }
func _(x *p0.Range) { var _ *int64 = &x.At }

var _ func() (p1.Life, error) = p0.Self
var _ p0.Space

func _(x *p0.Space) { var _ *int64 = &x.Used }
func _(x *p0.Space) { var _ *int64 = &x.File }
func _(x *p0.Space) { var _ *int64 = &x.Quota }

var _ p0.Store

func _(x *p0.Store) { var _ func(ctx p6.Context) error = x.Alarm }
func _(x *p0.Store) { var _ func() (expiry p4.Time) = x.CertificateExpiry }
func _(x *p0.Store) { var _ func(ctx p6.Context) (warnings []string, err error) = x.Check }
func _(x *p0.Store) { var _ func(ctx p6.Context) (warnings []string, err error) = x.CheckServer }
func _(x *p0.Store) { var _ func(ctx p6.Context) int = x.ClaimsPerLease }
func _(x *p0.Store) { var _ func() error = x.Close }
func _(x *p0.Store) { var _ func(ctx p6.Context, ops []p1.Op) (answer p1.Answer, err error) = x.Commit }
func _(x *p0.Store) { var _ func(ctx p6.Context, r p0.Range) (n int64, rev int64, err error) = x.Count }
func _(x *p0.Store) { var _ func() map[string]error = x.EndpointErrors }
func _(x *p0.Store) { var _ func() (all []string) = x.Endpoints }
func _(x *p0.Store) { var _ func(ctx p6.Context, id p1.LeaseID) error = x.ExtendLease }
func _(x *p0.Store) { var _ func(ctx p6.Context, out chan<- p1.Batch) error = x.Follow }
func _(x *p0.Store) {
	var _ func(ctx p6.Context, r p0.Range, out chan<- p1.Batch) error = x.FollowRange
}
func _(x *p0.Store) {
	var _ func(ctx p6.Context, id p1.LeaseID, ttl p4.Duration) (p4.Duration, error) = x.Grant
}
func _(x *p0.Store) {
	var _ func(ctx p6.Context, id p1.LeaseID) (granted p4.Duration, remaining p4.Duration, keys [][]byte, err error) = x.InspectLease
}
func _(x *p0.Store) { var _ func(ctx p6.Context, r p0.Range, each func(p1.Batch) error) error = x.List }
func _(x *p0.Store) {
	var _ func(ctx p6.Context, below string, after int64, each func(p1.Record)) (rev int64, err error) = x.ListChanges
}
func _(x *p0.Store) { var _ func(ctx p6.Context) ([]p1.LeaseID, error) = x.ListLeases }
func _(x *p0.Store) { var _ func(ctx p6.Context) (urls []string, err error) = x.MemberURLs }
func _(x *p0.Store) { var _ func() string = x.Prefix }
func _(x *p0.Store) { var _ func(ctx p6.Context, paths ...string) ([]p1.Record, error) = x.Read }
func _(x *p0.Store) { var _ func(cfg p0.Config) error = x.Reload }
func _(x *p0.Store) { var _ func() error = x.ReloadTLS }
func _(x *p0.Store) {
	var _ func(ctx p6.Context, ids []p1.LeaseID, ack func(p1.Ack)) (err error) = x.Renew
}
func _(x *p0.Store) { var _ func(ctx p6.Context) (int64, error) = x.Revision }
func _(x *p0.Store) { var _ func(ctx p6.Context, id p1.LeaseID) error = x.Revoke }
func _(x *p0.Store) {
	var _ func(ctx p6.Context, id p1.LeaseID, ttl p4.Duration) (existed bool, err error) = x.Share
}
func _(x *p0.Store) { var _ func(ctx p6.Context, ids []p1.LeaseID) (p1.Silence, error) = x.Silence }
func _(x *p0.Store) { var _ func(ctx p6.Context) (p0.Space, error) = x.Space }
func _(x *p0.Store) { var _ func() error = x.Trouble }
