// Code generated from the exported names of a released main. DO NOT EDIT.

package surface

import (
	p3 "context"
	p2 "encoding/json"
	p0 "github.com/drm-cluster/drm/cluster"
	p1 "time"
)

var _ p0.Ack

func _(x *p0.Ack) { var _ *p0.LeaseID = &x.Lease }
func _(x *p0.Ack) { var _ *p0.Instant = &x.SentAt }
func _(x *p0.Ack) { var _ *p1.Duration = &x.TTL }
func _(x *p0.Ack) { var _ *p0.Instant = &x.Elected }

const _ = p0.Ailed

var _ p0.Ailing

func _(x *p0.Ailing) { var _ *int64 = &x.Of }
func _(x *p0.Ailing) { var _ *string = &x.Reason }
func _(x *p0.Ailing) { var _ *p1.Time = &x.Since }

const _ = p0.Alive

var _ p0.Answer

func _(x *p0.Answer) { var _ *int64 = &x.Rev }
func _(x *p0.Answer) { var _ *[]p0.Result = &x.Results }

var _ p0.Arrival

func _(x *p0.Arrival) { var _ *p1.Time = &x.Since }
func _(x *p0.Arrival) { var _ *string = &x.Cause }
func _(x *p0.Arrival) { var _ *string = &x.Lost }
func _(x *p0.Arrival) { var _ *p0.Duration = &x.Gap }
func _(x *p0.Arrival) { var _ *bool = &x.GapUnknown }

var _ func(k p0.Key, name string) string = p0.AskPath
var _ p0.Balance

func _(x *p0.Balance) { var _ *string = &x.Waits }
func _(x *p0.Balance) { var _ *[]p0.Share = &x.Shares }
func _(x *p0.Balance) { var _ *[]p0.Move = &x.Moves }

const _ = p0.Balanced

var _ p0.Batch

func _(x *p0.Batch) { var _ *[]p0.Record = &x.Records }
func _(x *p0.Batch) { var _ *int64 = &x.Rev }
func _(x *p0.Batch) { var _ *bool = &x.Listing }
func _(x *p0.Batch) { var _ *bool = &x.Complete }
func _(x *p0.Batch) { var _ *p0.Instant = &x.Fresh }
func _(x *p0.Batch) { var _ *uint64 = &x.Leader }

const _ = p0.BidLost
const _ = p0.BidWon
const _ = p0.BidsSent
const _ = p0.CauseBalance
const _ = p0.CauseDrain
const _ = p0.CauseFreed
const _ = p0.CauseLeaving
const _ = p0.CauseNew
const _ = p0.CausePlace
const _ = p0.CauseReturn
const _ = p0.CauseTakeover
const _ = p0.CauseTrial
const _ = p0.ChangeAdopted
const _ = p0.ChangeHandOff
const _ = p0.ChangeNew
const _ = p0.ChangeRenewed
const _ = p0.ChangeTakeover

var _ func(id string) error = p0.CheckID
var _ p0.Claim

func _(x *p0.Claim) { var _ *p0.Key = &x.Key }
func _(x *p0.Claim) { var _ *p2.RawMessage = &x.Spec }
func _(x *p0.Claim) { var _ *int64 = &x.SpecRev }
func _(x *p0.Claim) { var _ *int64 = &x.Epoch }
func _(x *p0.Claim) { var _ *string = &x.Node }
func _(x *p0.Claim) { var _ *p3.Context = &x.Held }
func _(x *p0.Claim) { var _ *string = &x.Change }
func _(x *p0.Claim) { var _ *p1.Time = &x.LastRun }
func _(x *p0.Claim) { var _ *p1.Time = &x.Complete }
func _(x *p0.Claim) { var _ **p0.Condition = &x.Past }
func _(x *p0.Claim) { var _ *func(form string) bool = &x.AllRead }
func _(x *p0.Claim) { var _ *func(p0.Condition) = &x.Report }
func _(x *p0.Claim) { var _ func(form string) bool = x.MayWrite }

var _ func(k p0.Key) string = p0.ClaimPath
var _ p0.ClaimValue

func _(x *p0.ClaimValue) { var _ *string = &x.Node }
func _(x *p0.ClaimValue) { var _ *string = &x.From }
func _(x *p0.ClaimValue) { var _ **p1.Time = &x.Stopped }
func _(x *p0.ClaimValue) { var _ **p1.Time = &x.Complete }
func _(x *p0.ClaimValue) { var _ *string = &x.Origin }
func _(x *p0.ClaimValue) { var _ *bool = &x.Released }
func _(x *p0.ClaimValue) { var _ *p0.Arrival = &x.Arrival }

const _ = p0.Claimed

var _ p0.ClusterInfo

func _(x *p0.ClusterInfo) { var _ *string = &x.Self }
func _(x *p0.ClusterInfo) { var _ *int64 = &x.Rev }
func _(x *p0.ClusterInfo) { var _ **p0.Stale = &x.Stale }
func _(x *p0.ClusterInfo) { var _ *[]p0.NodeInfo = &x.Nodes }
func _(x *p0.ClusterInfo) { var _ *int = &x.Resources }
func _(x *p0.ClusterInfo) { var _ *int = &x.Held }
func _(x *p0.ClusterInfo) { var _ *map[string]p0.Unheld = &x.Pending }
func _(x *p0.ClusterInfo) { var _ *[]p0.PendingInfo = &x.Examples }
func _(x *p0.ClusterInfo) { var _ *[]p0.MalformedInfo = &x.Malformed }

var _ p0.Condition

func _(x *p0.Condition) { var _ *string = &x.State }
func _(x *p0.Condition) { var _ *error = &x.Err }
func _(x *p0.Condition) { var _ *int = &x.Attempts }
func _(x *p0.Condition) { var _ *p1.Time = &x.NextTry }
func _(x *p0.Condition) { var _ **p1.Time = &x.Complete }

var _ p0.Config

func _(x *p0.Config) { var _ *p0.Node = &x.Self }
func _(x *p0.Config) { var _ *p0.Store = &x.Store }
func _(x *p0.Config) { var _ *map[string]p0.Runner = &x.Runners }
func _(x *p0.Config) { var _ *func() p0.Instant = &x.Clock }
func _(x *p0.Config) { var _ *p1.Duration = &x.TTL }
func _(x *p0.Config) { var _ *p1.Duration = &x.ElectionTimeout }
func _(x *p0.Config) { var _ *p1.Duration = &x.StopBudget }
func _(x *p0.Config) { var _ *p1.Duration = &x.Slack }
func _(x *p0.Config) { var _ *p1.Duration = &x.DrainTimeout }
func _(x *p0.Config) { var _ *p1.Duration = &x.StopGrace }
func _(x *p0.Config) { var _ *int = &x.ClaimsPerLease }
func _(x *p0.Config) { var _ *[]string = &x.Reads }
func _(x *p0.Config) { var _ *<-chan struct{} = &x.Abort }
func _(x *p0.Config) { var _ *func(p0.Claim) = &x.Begin }
func _(x *p0.Config) { var _ *func(p0.Life) p0.Verdict = &x.Judge }
func _(x *p0.Config) { var _ *func(p0.Event) = &x.Observe }
func _(x *p0.Config) { var _ *func(p0.Guarded) = &x.Guard }
func _(x *p0.Config) { var _ *func(error) = &x.Exit }
func _(x *p0.Config) { var _ *bool = &x.OutliveNaps }
func _(x *p0.Config) { var _ func() error = x.Validate }

const _ = p0.ControlEnd
const _ = p0.ControlFirst

var _ p0.Cordon

func _(x *p0.Cordon) { var _ *string = &x.Reason }
func _(x *p0.Cordon) { var _ *bool = &x.Drain }
func _(x *p0.Cordon) { var _ *p1.Time = &x.Since }
func _(x *p0.Cordon) { var _ func(reason string, drain bool, now p1.Time) p0.Cordon = x.Mark }

var _ func(node string) string = p0.CordonPath

const _ = p0.Dead
const _ = p0.Divided

var _ p0.Duration

func _(x *p0.Duration) { var _ func() ([]byte, error) = x.MarshalText }
func _(x *p0.Duration) { var _ func(b []byte) error = x.UnmarshalText }

var _ func(ctx p3.Context, store p0.Store, g p0.Guarded, how string, ago p1.Duration) error = p0.EndTerm

func _() { var _ error = p0.ErrChanged }
func _() { var _ error = p0.ErrClaimLost }
func _() { var _ error = p0.ErrDuplicate }
func _() { var _ error = p0.ErrForeign }
func _() { var _ error = p0.ErrLeaseNotFound }
func _() { var _ error = p0.ErrLeaving }
func _() { var _ error = p0.ErrLocked }
func _() { var _ error = p0.ErrLockerClosed }
func _() { var _ error = p0.ErrMoving }
func _() { var _ error = p0.ErrNoResource }
func _() { var _ error = p0.ErrRefused }
func _() { var _ error = p0.ErrRestored }
func _() { var _ error = p0.ErrTrustEnded }
func _() { var _ error = p0.ErrUnwanted }

var _ p0.Event

func _(x *p0.Event) { var _ *p0.EventType = &x.Type }
func _(x *p0.Event) { var _ *p1.Time = &x.Time }
func _(x *p0.Event) { var _ *p0.Key = &x.Key }
func _(x *p0.Event) { var _ *int64 = &x.Epoch }
func _(x *p0.Event) { var _ *string = &x.Node }
func _(x *p0.Event) { var _ *p0.TermID = &x.Term }
func _(x *p0.Event) { var _ *p0.LeaseID = &x.Lease }
func _(x *p0.Event) { var _ *string = &x.Path }
func _(x *p0.Event) { var _ *string = &x.Reason }
func _(x *p0.Event) { var _ *int = &x.Count }
func _(x *p0.Event) { var _ *int = &x.Drift }
func _(x *p0.Event) { var _ *p1.Duration = &x.Gap }
func _(x *p0.Event) { var _ *p1.Duration = &x.TTL }
func _(x *p0.Event) { var _ *p1.Duration = &x.Margin }
func _(x *p0.Event) { var _ *p1.Duration = &x.Election }
func _(x *p0.Event) { var _ *error = &x.Err }

var _ p0.EventType
var _ p0.Explanation

func _(x *p0.Explanation) { var _ *p0.ResourceInfo = &x.ResourceInfo }
func _(x *p0.Explanation) { var _ *map[string]string = &x.Requires }
func _(x *p0.Explanation) { var _ *map[string]string = &x.Prefers }
func _(x *p0.Explanation) { var _ *string = &x.Target }
func _(x *p0.Explanation) { var _ *string = &x.Why }
func _(x *p0.Explanation) { var _ *[]p0.Fit = &x.Nodes }
func _(x *p0.Explanation) { var _ func(other p0.Key) int = x.Compare }
func _(x *p0.Explanation) { var _ func() string = x.HolderURL }
func _(x *p0.Explanation) { var _ func() string = x.String }

const _ = p0.Failed

var _ func(ctx p3.Context) error = p0.Fence
var _ p0.Fit

func _(x *p0.Fit) { var _ *string = &x.Node }
func _(x *p0.Fit) { var _ *bool = &x.Holds }
func _(x *p0.Fit) { var _ *bool = &x.Fits }
func _(x *p0.Fit) { var _ *[]string = &x.Against }
func _(x *p0.Fit) { var _ *int64 = &x.Load }
func _(x *p0.Fit) { var _ **int64 = &x.Capacity }
func _(x *p0.Fit) { var _ *int64 = &x.Weight }
func _(x *p0.Fit) { var _ *string = &x.Zone }
func _(x *p0.Fit) { var _ *bool = &x.Last }

const _ = p0.FormArrival
const _ = p0.FormOver
const _ = p0.FormRuns
const _ = p0.FoundLost

var _ p0.Guard

func _(x *p0.Guard) { var _ *string = &x.Path }
func _(x *p0.Guard) { var _ *int64 = &x.Rev }

var _ p0.Guarded

func _(x *p0.Guarded) { var _ *p0.TermID = &x.Term }
func _(x *p0.Guarded) { var _ *int = &x.Named }
func _(x *p0.Guarded) { var _ *[]p0.Span = &x.Live }
func _(x *p0.Guarded) { var _ *p0.Instant = &x.Deadline }
func _(x *p0.Guarded) { var _ *p0.Instant = &x.Renewed }
func _(x *p0.Guarded) { var _ *string = &x.Node }
func _(x *p0.Guarded) { var _ func(earlier p0.Guarded) p0.Guarded = x.After }
func _(x *p0.Guarded) { var _ func() []p0.LeaseID = x.Leases }

const _ = p0.HandedOff

var _ p0.Instant

func _(x *p0.Instant) { var _ func(d p1.Duration) p0.Instant = x.Add }
func _(x *p0.Instant) { var _ func(o p0.Instant) p1.Duration = x.Sub }

var _ p0.Intake

func _(x *p0.Intake) { var _ *p0.LeaseID = &x.Lease }
func _(x *p0.Intake) { var _ *int = &x.Quota }

const _ = p0.Invalid

var _ func(err error) bool = p0.IsNotHere
var _ func(err error) bool = p0.IsOverlooked
var _ func(err error) bool = p0.IsPermanent
var _ p0.Key

func _(x *p0.Key) { var _ *string = &x.Kind }
func _(x *p0.Key) { var _ *string = &x.ID }
func _(x *p0.Key) { var _ func(other p0.Key) int = x.Compare }
func _(x *p0.Key) { var _ func() string = x.String }

var _ p0.LeaseID

func _(x *p0.LeaseID) { var _ func() ([]byte, error) = x.MarshalText }
func _(x *p0.LeaseID) { var _ func() string = x.String }
func _(x *p0.LeaseID) { var _ func() p0.TermID = x.Term }
func _(x *p0.LeaseID) { var _ func(b []byte) error = x.UnmarshalText }

var _ p0.Life

func _(x *p0.Life) { var _ *string = &x.Machine }
func _(x *p0.Life) { var _ *string = &x.Boot }
func _(x *p0.Life) { var _ *string = &x.PIDNS }
func _(x *p0.Life) { var _ *int = &x.PID }
func _(x *p0.Life) { var _ *uint64 = &x.Started }

const _ = p0.Listed

var _ p0.LockValue

func _(x *p0.LockValue) { var _ *string = &x.Node }
func _(x *p0.LockValue) { var _ *p1.Time = &x.Asked }

var _ p0.Locker

func _(x *p0.Locker) { var _ func() = x.Close }
func _(x *p0.Locker) {
	var _ func(ctx p3.Context, name string, f func(held p3.Context, epoch int64) error) error = x.Lock
}
func _(x *p0.Locker) {
	var _ func(ctx p3.Context, name string, f func(held p3.Context, epoch int64) error) error = x.TryLock
}

var _ p0.LockerConfig

func _(x *p0.LockerConfig) { var _ *string = &x.Node }
func _(x *p0.LockerConfig) { var _ *p0.Store = &x.Store }
func _(x *p0.LockerConfig) {
	var _ *func(ctx p3.Context, below string, out chan<- p0.Batch) error = &x.Follow
}
func _(x *p0.LockerConfig) { var _ *func() p0.Instant = &x.Clock }
func _(x *p0.LockerConfig) { var _ *p1.Duration = &x.TTL }
func _(x *p0.LockerConfig) { var _ *p1.Duration = &x.Slack }
func _(x *p0.LockerConfig) { var _ *p1.Duration = &x.StopBudget }
func _(x *p0.LockerConfig) { var _ *func(error) = &x.Exit }
func _(x *p0.LockerConfig) { var _ *bool = &x.OutliveNaps }
func _(x *p0.LockerConfig) { var _ *func() func(p0.Guarded) = &x.NewGuard }
func _(x *p0.LockerConfig) { var _ *func(name string, err error) = &x.Retrying }

const _ = p0.LocksRoot

var _ func(ctx p3.Context, store p0.Store, clock func() p0.Instant) (*p0.Snapshot, error) = p0.Look
var _ p0.Loop

func _(x *p0.Loop) { var _ func(form string) bool = x.AllRead }
func _(x *p0.Loop) { var _ func(ctx p3.Context) (info p0.ClusterInfo, err error) = x.Cluster }
func _(x *p0.Loop) {
	var _ func(ctx p3.Context, keys []p0.Key) (infos []p0.ResourceInfo, rev int64, err error) = x.Find
}
func _(x *p0.Loop) {
	var _ func(ctx p3.Context, key p0.Key) (info p0.ResourceInfo, known bool, err error) = x.Resource
}
func _(x *p0.Loop) {
	var _ func(ctx p3.Context, kind string, after p0.Key, limit int) (infos []p0.ResourceInfo, err error) = x.Resources
}
func _(x *p0.Loop) { var _ func(ctx p3.Context, key p0.Key, rev int64) error = x.Restart }
func _(x *p0.Loop) { var _ func(ctx p3.Context) error = x.Run }
func _(x *p0.Loop) { var _ func() p0.Stats = x.Stats }

const _ = p0.LostClaim
const _ = p0.LostLease
const _ = p0.Malformed

var _ p0.MalformedInfo

func _(x *p0.MalformedInfo) { var _ *string = &x.Path }
func _(x *p0.MalformedInfo) { var _ *string = &x.Error }

const _ = p0.MaxCommit
const _ = p0.MaxParts
const _ = p0.MaxWeight

var _ p0.Move

func _(x *p0.Move) { var _ *p0.Key = &x.Key }
func _(x *p0.Move) { var _ *int64 = &x.Weight }
func _(x *p0.Move) { var _ *string = &x.From }
func _(x *p0.Move) { var _ *string = &x.To }
func _(x *p0.Move) { var _ *string = &x.Why }
func _(x *p0.Move) { var _ func(other p0.Key) int = x.Compare }
func _(x *p0.Move) { var _ func() string = x.String }

var _ func(cfg p0.Config) (*p0.Loop, error) = p0.New
var _ func(cfg p0.LockerConfig) *p0.Locker = p0.NewLocker
var _ p0.Node

func _(x *p0.Node) { var _ *string = &x.ID }
func _(x *p0.Node) { var _ *p0.LeaseID = &x.Lease }
func _(x *p0.Node) { var _ *p0.TermID = &x.Term }
func _(x *p0.Node) { var _ *string = &x.Version }
func _(x *p0.Node) { var _ *[]int = &x.Planners }
func _(x *p0.Node) { var _ *[]string = &x.Reads }
func _(x *p0.Node) { var _ *string = &x.Zone }
func _(x *p0.Node) { var _ *map[string]string = &x.Labels }
func _(x *p0.Node) { var _ *[]string = &x.Kinds }
func _(x *p0.Node) { var _ **int64 = &x.Capacity }
func _(x *p0.Node) { var _ *int64 = &x.Weight }
func _(x *p0.Node) { var _ **p0.Ailing = &x.Ailing }
func _(x *p0.Node) { var _ *string = &x.Address }
func _(x *p0.Node) { var _ *string = &x.Scheme }
func _(x *p0.Node) { var _ *p0.Duration = &x.TTL }
func _(x *p0.Node) { var _ *p0.Intake = &x.Intake }
func _(x *p0.Node) { var _ *p0.Life = &x.Life }
func _(x *p0.Node) { var _ *bool = &x.Leaving }
func _(x *p0.Node) { var _ *int64 = &x.Draining }
func _(x *p0.Node) { var _ *bool = &x.NoBalance }
func _(x *p0.Node) { var _ *bool = &x.Identified }
func _(x *p0.Node) { var _ *string = &x.Access }
func _(x *p0.Node) { var _ *p0.Duration = &x.Silence }
func _(x *p0.Node) { var _ *p0.Duration = &x.StopBudget }
func _(x *p0.Node) { var _ *[]p0.Span = &x.Inherited }
func _(x *p0.Node) { var _ **p0.Over = &x.Over }
func _(x *p0.Node) { var _ func() int64 = x.Room }
func _(x *p0.Node) { var _ func() string = x.URL }

const _ = p0.NodeGone

var _ p0.NodeInfo

func _(x *p0.NodeInfo) { var _ *string = &x.ID }
func _(x *p0.NodeInfo) { var _ *string = &x.State }
func _(x *p0.NodeInfo) { var _ *int = &x.Held }
func _(x *p0.NodeInfo) { var _ *int64 = &x.Load }
func _(x *p0.NodeInfo) { var _ **p0.Cordon = &x.Cordon }
func _(x *p0.NodeInfo) { var _ *p0.Node = &x.Node }
func _(x *p0.NodeInfo) { var _ func() int64 = x.Room }
func _(x *p0.NodeInfo) { var _ func() string = x.URL }

const _ = p0.NodeJoined
const _ = p0.NodeLeaving

var _ func(node string) string = p0.NodePath
var _ p0.Op

func _(x *p0.Op) { var _ *[]p0.Guard = &x.If }
func _(x *p0.Op) { var _ *string = &x.Path }
func _(x *p0.Op) { var _ *[]byte = &x.Value }
func _(x *p0.Op) { var _ *bool = &x.Delete }
func _(x *p0.Op) { var _ *p0.LeaseID = &x.Lease }
func _(x *p0.Op) { var _ *[]string = &x.Read }

var _ p0.Opened

func _(x *p0.Opened) { var _ *string = &x.Resource }
func _(x *p0.Opened) { var _ *int64 = &x.Epoch }
func _(x *p0.Opened) { var _ *p0.Duration = &x.Gap }

var _ p0.Opener

type impl1 struct{}

func (impl1) Opens(state string) bool { panic(0) }

var _ p0.Opener = impl1{}
var _ p0.Over

func _(x *p0.Over) { var _ *[]p0.Span = &x.Leases }
func _(x *p0.Over) { var _ *p0.Duration = &x.Silent }
func _(x *p0.Over) { var _ *string = &x.Ended }
func _(x *p0.Over) { var _ *string = &x.Reason }

const _ = p0.Overlooked

var _ func(path string) (p0.Place, error) = p0.ParsePath
var _ p0.PendingInfo

func _(x *p0.PendingInfo) { var _ *p0.Key = &x.Key }
func _(x *p0.PendingInfo) { var _ *string = &x.Reason }
func _(x *p0.PendingInfo) { var _ *string = &x.Detail }
func _(x *p0.PendingInfo) { var _ *p1.Time = &x.Since }
func _(x *p0.PendingInfo) { var _ func(other p0.Key) int = x.Compare }
func _(x *p0.PendingInfo) { var _ func(by error) = x.Hindered }
func _(x *p0.PendingInfo) { var _ func() string = x.String }

var _ func(err error) error = p0.Permanent
var _ p0.Place

func _(x *p0.Place) { var _ *string = &x.Family }
func _(x *p0.Place) { var _ *string = &x.Node }
func _(x *p0.Place) { var _ *p0.Key = &x.Key }

const _ = p0.Planned
const _ = p0.Quarantined

var _ func(value []byte) p0.Cordon = p0.ReadCordon
var _ func(spec []byte) (p0.Shared, error) = p0.ReadShared

const _ = p0.ReceiveLabel

var _ p0.Record

func _(x *p0.Record) { var _ *string = &x.Path }
func _(x *p0.Record) { var _ *[]byte = &x.Value }
func _(x *p0.Record) { var _ *p0.LeaseID = &x.Lease }
func _(x *p0.Record) { var _ *int64 = &x.Rev }
func _(x *p0.Record) { var _ *int64 = &x.Created }
func _(x *p0.Record) { var _ *bool = &x.Deleted }

var _ p0.Rehearsal

func _(x *p0.Rehearsal) { var _ *map[string]int = &x.To }
func _(x *p0.Rehearsal) { var _ *[]p0.PendingInfo = &x.Bound }

const _ = p0.Released

var _ func(ttl p1.Duration) p1.Duration = p0.RenewEvery
var _ p0.ResourceInfo

func _(x *p0.ResourceInfo) { var _ *p0.Key = &x.Key }
func _(x *p0.ResourceInfo) { var _ *int64 = &x.SpecRev }
func _(x *p0.ResourceInfo) { var _ *bool = &x.Paused }
func _(x *p0.ResourceInfo) { var _ *int64 = &x.Weight }
func _(x *p0.ResourceInfo) { var _ *string = &x.Holder }
func _(x *p0.ResourceInfo) { var _ *int64 = &x.Epoch }
func _(x *p0.ResourceInfo) { var _ *p0.LeaseID = &x.Lease }
func _(x *p0.ResourceInfo) { var _ *string = &x.Address }
func _(x *p0.ResourceInfo) { var _ *string = &x.Scheme }
func _(x *p0.ResourceInfo) { var _ *string = &x.State }
func _(x *p0.ResourceInfo) { var _ *string = &x.Error }
func _(x *p0.ResourceInfo) { var _ **p0.PendingInfo = &x.Pending }
func _(x *p0.ResourceInfo) { var _ *p1.Time = &x.ErrorSince }
func _(x *p0.ResourceInfo) { var _ func(other p0.Key) int = x.Compare }
func _(x *p0.ResourceInfo) { var _ func() string = x.HolderURL }
func _(x *p0.ResourceInfo) { var _ func() string = x.String }

var _ func(k p0.Key) string = p0.ResourcePath
var _ p0.Result

func _(x *p0.Result) { var _ *bool = &x.Done }
func _(x *p0.Result) { var _ *[]p0.Record = &x.Read }

var _ func(ctx p3.Context, commit func(p3.Context, []p0.Op) (p0.Answer, error), k p0.Key) (*p0.Status, error) = p0.Retry
var _ func(ctx p3.Context, store p0.Store, ids []p0.LeaseID) error = p0.RevokeTerm
var _ func(ctx p3.Context) p3.Context = p0.RightOf
var _ p0.Runner

type impl2 struct{}

func (impl2) Check(spec p2.RawMessage) error       { panic(0) }
func (impl2) Run(ctx p3.Context, c p0.Claim) error { panic(0) }

var _ p0.Runner = impl2{}
var _ p0.Runs

func _(x *p0.Runs) { var _ *[]p0.Opened = &x.Opened }

var _ func(node string) string = p0.RunsPath

const _ = p0.RunsRoot

var _ p0.Share

func _(x *p0.Share) { var _ *string = &x.Node }
func _(x *p0.Share) { var _ *int64 = &x.Weight }
func _(x *p0.Share) { var _ *int64 = &x.Load }
func _(x *p0.Share) { var _ *int64 = &x.After }
func _(x *p0.Share) { var _ *bool = &x.NoBalance }

var _ p0.Shared

func _(x *p0.Shared) { var _ *bool = &x.Paused }
func _(x *p0.Shared) { var _ *int64 = &x.Weight }
func _(x *p0.Shared) { var _ *map[string]string = &x.Requires }
func _(x *p0.Shared) { var _ *map[string]string = &x.Prefers }

var _ p0.Silence

func _(x *p0.Silence) { var _ *[]p1.Duration = &x.Leases }
func _(x *p0.Silence) { var _ *p1.Duration = &x.Led }

var _ p0.Snapshot

func _(x *p0.Snapshot) { var _ func(form string) bool = x.AllRead }
func _(x *p0.Snapshot) { var _ func() p0.Balance = x.Balance }
func _(x *p0.Snapshot) { var _ func(node string) []p0.PendingInfo = x.Bound }
func _(x *p0.Snapshot) { var _ func() p0.ClusterInfo = x.Cluster }
func _(x *p0.Snapshot) { var _ func() map[string]p0.Cordon = x.Cordons }
func _(x *p0.Snapshot) { var _ func(node string) bool = x.Drained }
func _(x *p0.Snapshot) { var _ func(key p0.Key) (p0.Explanation, bool) = x.Explain }
func _(x *p0.Snapshot) { var _ func(node string) []p0.Key = x.Held }
func _(x *p0.Snapshot) { var _ func(id string) (p0.NodeInfo, bool) = x.Node }
func _(x *p0.Snapshot) { var _ func(node string) p0.Rehearsal = x.Rehearse }
func _(x *p0.Snapshot) { var _ func(key p0.Key) (p0.ResourceInfo, bool) = x.Resource }
func _(x *p0.Snapshot) { var _ func(kind string) []p0.ResourceInfo = x.Resources }
func _(x *p0.Snapshot) { var _ func() int64 = x.Rev }

var _ p0.Span

func _(x *p0.Span) { var _ *int = &x.First }
func _(x *p0.Span) { var _ *int = &x.Last }

var _ p0.Stale

func _(x *p0.Stale) { var _ *string = &x.Node }
func _(x *p0.Stale) { var _ *p1.Time = &x.Since }
func _(x *p0.Stale) { var _ *bool = &x.Stopped }
func _(x *p0.Stale) { var _ func() string = x.Error }
func _(x *p0.Stale) { var _ func() ([]byte, error) = x.MarshalJSON }

const _ = p0.StandardWeight
const _ = p0.Started

var _ func(k p0.Key, name string) string = p0.StatePath
var _ p0.Stats

func _(x *p0.Stats) { var _ *p1.Time = &x.At }
func _(x *p0.Stats) { var _ *int64 = &x.Rev }
func _(x *p0.Stats) { var _ **p0.Stale = &x.Stale }
func _(x *p0.Stats) { var _ *p0.TermID = &x.Term }
func _(x *p0.Stats) { var _ *bool = &x.Planned }
func _(x *p0.Stats) { var _ *bool = &x.Leaving }
func _(x *p0.Stats) { var _ *p1.Duration = &x.Trust }
func _(x *p0.Stats) { var _ *int = &x.Leases }
func _(x *p0.Stats) { var _ *map[string]int = &x.Nodes }
func _(x *p0.Stats) { var _ *int = &x.Working }
func _(x *p0.Stats) { var _ *map[string]int = &x.Resources }
func _(x *p0.Stats) { var _ *map[string]map[string]int = &x.Held }
func _(x *p0.Stats) { var _ *map[string]p0.Unheld = &x.Unheld }
func _(x *p0.Stats) { var _ *map[string]int = &x.Invalid }
func _(x *p0.Stats) { var _ *map[string]int = &x.Troubled }
func _(x *p0.Stats) { var _ *float64 = &x.Part }
func _(x *p0.Stats) { var _ *map[string]p1.Time = &x.TroubledSince }

var _ p0.Status

func _(x *p0.Status) { var _ *string = &x.Node }
func _(x *p0.Status) { var _ *int64 = &x.Epoch }
func _(x *p0.Status) { var _ *string = &x.State }
func _(x *p0.Status) { var _ *string = &x.Error }
func _(x *p0.Status) { var _ *string = &x.Warning }
func _(x *p0.Status) { var _ *int = &x.Attempts }
func _(x *p0.Status) { var _ *p1.Time = &x.Since }
func _(x *p0.Status) { var _ *p1.Time = &x.NextTry }
func _(x *p0.Status) { var _ *int64 = &x.SpecRev }
func _(x *p0.Status) { var _ *string = &x.SpecHash }
func _(x *p0.Status) { var _ *string = &x.Rejected }
func _(x *p0.Status) { var _ *[]string = &x.Tried }
func _(x *p0.Status) { var _ *bool = &x.NotHere }
func _(x *p0.Status) { var _ func(info p0.ResourceInfo) bool = x.Of }
func _(x *p0.Status) { var _ func() bool = x.Retriable }
func _(x *p0.Status) { var _ func() string = x.Trouble }

var _ func(k p0.Key) string = p0.StatusPath

const _ = p0.StatusRoot
const _ = p0.Stopped

var _ p0.Store

const _ = p0.Stuck

var _ func(slack p1.Duration) p1.Duration = p0.TTLForSlack

const _ = p0.TermEnded

var _ p0.TermID

func _(x *p0.TermID) { var _ func(n int) p0.LeaseID = x.Lease }

const _ = p0.TermStarted
const _ = p0.TermWaiting
const _ = p0.TrialFailed
const _ = p0.TrialWell
const _ = p0.Tried

var _ func(ttl p1.Duration, election p1.Duration, stop p1.Duration) p1.Duration = p0.TrustWindow
var _ p0.Unheld

func _(x *p0.Unheld) { var _ *int = &x.Count }
func _(x *p0.Unheld) { var _ *p1.Time = &x.Oldest }

const _ = p0.UnheldCapacity
const _ = p0.UnheldDeleted
const _ = p0.UnheldInvalid
const _ = p0.UnheldKind
const _ = p0.UnheldNoNode
const _ = p0.UnheldPaused
const _ = p0.UnheldRequires
const _ = p0.UnheldWaiting
const _ = p0.Unknown
const _ = p0.UsedPath

var _ p0.Verdict

const _ = p0.ViewFresh
const _ = p0.ViewStale

var _ func(ctx p3.Context, store p0.Store, clock func() p0.Instant, see func(*p0.Snapshot) (more bool)) error = p0.Watch
