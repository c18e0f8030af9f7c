// Code generated from the exported names of a released main. DO NOT EDIT.

package surface

import (
	p2 "context"
	p1 "github.com/drm-cluster/drm/cluster"
	p0 "github.com/drm-cluster/drm/cluster/clustertest"
	p4 "math/rand/v2"
	p5 "testing"
	p3 "time"
)

var _ p0.Client

func _(x *p0.Client) { var _ func(change func(*p0.Network)) = x.Adjust }
func _(x *p0.Client) { var _ func() (shown p1.Instant) = x.Clock }
func _(x *p0.Client) { var _ func(ctx p2.Context, ops []p1.Op) (p1.Answer, error) = x.Commit }
func _(x *p0.Client) { var _ func(off bool) = x.Cut }
func _(x *p0.Client) { var _ func(rate float64) = x.Drift }
func _(x *p0.Client) { var _ func(ctx p2.Context, out chan<- p1.Batch) error = x.Follow }
func _(x *p0.Client) {
	var _ func(ctx p2.Context, id p1.LeaseID, ttl p3.Duration) (p3.Duration, error) = x.Grant
}
func _(x *p0.Client) { var _ func(by p3.Duration) = x.Jump }
func _(x *p0.Client) { var _ func(ctx p2.Context, ids []p1.LeaseID, ack func(p1.Ack)) error = x.Renew }
func _(x *p0.Client) { var _ func(ctx p2.Context, id p1.LeaseID) error = x.Revoke }
func _(x *p0.Client) { var _ func(ctx p2.Context, ids []p1.LeaseID) (p1.Silence, error) = x.Silence }

var _ p0.Cluster

func _(x *p0.Cluster) { var _ *func(name string) p1.Store = &x.Store }
func _(x *p0.Cluster) { var _ *func() p1.Instant = &x.Clock }
func _(x *p0.Cluster) { var _ *p3.Duration = &x.TTL }

var _ p0.Memory

func _(x *p0.Memory) { var _ func(change func(*p0.Settings)) = x.Adjust }
func _(x *p0.Memory) { var _ func(outage p3.Duration) = x.ChangeLeader }
func _(x *p0.Memory) { var _ func(name string) *p0.Client = x.Client }
func _(x *p0.Memory) { var _ func() = x.Compact }
func _(x *p0.Memory) { var _ func(path string) (existed bool) = x.Delete }
func _(x *p0.Memory) { var _ func(path string) (record p1.Record, ok bool) = x.Get }
func _(x *p0.Memory) { var _ func() (ids []p1.LeaseID) = x.Leases }
func _(x *p0.Memory) { var _ func(prefix string) (records []p1.Record) = x.List }
func _(x *p0.Memory) { var _ func(prefix string, rev int64) (listing p1.Batch, err error) = x.ListAt }
func _(x *p0.Memory) { var _ func() p1.Instant = x.Now }
func _(x *p0.Memory) { var _ func(path string, value string) (rev int64) = x.Put }
func _(x *p0.Memory) { var _ func(s p0.Snapshot) = x.Restore }
func _(x *p0.Memory) { var _ func() (rev int64) = x.Rev }
func _(x *p0.Memory) { var _ func(id p1.LeaseID) (existed bool) = x.RevokeLease }
func _(x *p0.Memory) { var _ func() p0.Snapshot = x.Snapshot }
func _(x *p0.Memory) { var _ func(d p3.Duration) = x.Stall }
func _(x *p0.Memory) { var _ func() (restart func()) = x.Stop }
func _(x *p0.Memory) { var _ func(id p1.LeaseID) (left p3.Duration, exists bool) = x.TimeToLive }

var _ p0.Network

func _(x *p0.Network) { var _ *p0.Span = &x.Request }
func _(x *p0.Network) { var _ *p0.Span = &x.Answer }
func _(x *p0.Network) { var _ *p0.Span = &x.Watch }
func _(x *p0.Network) { var _ *bool = &x.CutRequests }
func _(x *p0.Network) { var _ *bool = &x.CutAnswers }
func _(x *p0.Network) { var _ *bool = &x.StallWatch }
func _(x *p0.Network) { var _ *bool = &x.DeposedLeader }
func _(x *p0.Network) { var _ *float64 = &x.LoseRequests }
func _(x *p0.Network) { var _ *float64 = &x.LoseAnswers }
func _(x *p0.Network) { var _ *float64 = &x.Duplicate }
func _(x *p0.Network) { var _ *float64 = &x.SlowRequests }
func _(x *p0.Network) { var _ *float64 = &x.SlowAnswers }
func _(x *p0.Network) { var _ *p0.Span = &x.Slow }
func _(x *p0.Network) { var _ *p0.Span = &x.Relist }

var _ func(seed uint64) *p0.Memory = p0.NewMemory
var _ func(r *p4.Rand) p0.Network = p0.Rough
var _ p0.Settings

func _(x *p0.Settings) { var _ *p3.Duration = &x.MinTTL }
func _(x *p0.Settings) { var _ *p3.Duration = &x.Election }
func _(x *p0.Settings) { var _ *p0.Span = &x.ExpiryDelay }
func _(x *p0.Settings) { var _ *p3.Duration = &x.RevokeTime }
func _(x *p0.Settings) { var _ *float64 = &x.StaleAcks }
func _(x *p0.Settings) { var _ *float64 = &x.FalseAcks }
func _(x *p0.Settings) { var _ *bool = &x.Full }
func _(x *p0.Settings) { var _ *int = &x.Page }

var _ p0.Snapshot
var _ p0.Span

func _(x *p0.Span) { var _ *p3.Duration = &x.Min }
func _(x *p0.Span) { var _ *p3.Duration = &x.Max }

var _ func(t *p5.T, open func(t *p5.T) p0.Cluster) = p0.TestStore
