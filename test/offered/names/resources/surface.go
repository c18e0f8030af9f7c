// Code generated from the exported names of a released main. DO NOT EDIT.

package surface

import (
	p2 "context"
	p10 "crypto/tls"
	p7 "encoding/json"
	p3 "github.com/drm-cluster/drm/cluster"
	p0 "github.com/drm-cluster/drm/resources"
	p8 "io"
	p9 "log/slog"
	p5 "net"
	p6 "net/http"
	p4 "net/netip"
	p1 "time"
)

var _ func(addr string) string = p0.ASCIIAddress
var _ func(raw string) string = p0.ASCIIURL
var _ func(dirs ...string) = p0.AllowFiles
var _ func(f func()) = p0.Apart

const _ = p0.Attempt2xx
const _ = p0.Attempt3xx
const _ = p0.Attempt429
const _ = p0.Attempt4xx
const _ = p0.Attempt5xx
const _ = p0.AttemptInDoubt
const _ = p0.AttemptNotSent

var _ func() []string = p0.AttemptResults
var _ p0.Backoff

func _(x *p0.Backoff) { var _ *p1.Duration = &x.Initial }
func _(x *p0.Backoff) { var _ *p1.Duration = &x.Max }
func _(x *p0.Backoff) { var _ *float64 = &x.Multiplier }
func _(x *p0.Backoff) { var _ *string = &x.Jitter }
func _(x *p0.Backoff) { var _ *p1.Duration = &x.StableAfter }
func _(x *p0.Backoff) { var _ *int = &x.Failures }
func _(x *p0.Backoff) { var _ func() p1.Duration = x.Ceiling }
func _(x *p0.Backoff) { var _ func(worked p1.Duration) p1.Duration = x.Next }
func _(x *p0.Backoff) { var _ func() = x.Reset }

const _ = p0.BlockLinkLocal
const _ = p0.BlockLoopback
const _ = p0.BlockMetadata
const _ = p0.BlockPrivate

var _ func() []string = p0.BlockReasons

const _ = p0.BlockSpec
const _ = p0.BlockSpecial
const _ = p0.BlockStore

var _ p0.BlockedError

func _(x *p0.BlockedError) { var _ *string = &x.Address }
func _(x *p0.BlockedError) { var _ *string = &x.Reason }
func _(x *p0.BlockedError) { var _ func() string = x.Error }
func _(x *p0.BlockedError) { var _ func() bool = x.NotHere }

const _ = p0.BreakerClosed
const _ = p0.BreakerOpen

var _ func() []string = p0.BreakerStates

const _ = p0.BreakerTrying

var _ p0.Budgets

func _(x *p0.Budgets) {
	var _ func(ctx p2.Context, group string, lim p0.ConnectLimit, onWait func(reason error)) (release func(), err error) = x.Enter
}
func _(x *p0.Budgets) { var _ func(host string, d p1.Duration) = x.Rest }
func _(x *p0.Budgets) { var _ func(host string) p1.Duration = x.Resting }

var _ func(v any) ([]byte, error) = p0.Canonical
var _ func(ctx p2.Context) error = p0.Cause
var _ func(field string, raw string, schemes ...string) error = p0.CheckURL
var _ p0.CloudEvent

func _(x *p0.CloudEvent) { var _ *string = &x.ContentType }
func _(x *p0.CloudEvent) { var _ *[]byte = &x.Data }
func _(x *p0.CloudEvent) { var _ func(b []byte) ([]byte, error) = x.AppendData }
func _(x *p0.CloudEvent) { var _ func(b []byte) ([]byte, error) = x.AppendJSON }
func _(x *p0.CloudEvent) { var _ func() ([]byte, error) = x.MarshalJSON }
func _(x *p0.CloudEvent) { var _ func(contentType string, data []byte) = x.Reset }
func _(x *p0.CloudEvent) { var _ func(name string, value string) = x.Set }
func _(x *p0.CloudEvent) { var _ func(name string, value string) = x.SetBare }

const _ = p0.ConnectAuth
const _ = p0.ConnectBlocked
const _ = p0.ConnectFailed

var _ p0.ConnectLimit

func _(x *p0.ConnectLimit) { var _ *string = &x.Group }
func _(x *p0.ConnectLimit) { var _ *p0.Rate = &x.Rate }
func _(x *p0.ConnectLimit) { var _ *int = &x.Burst }
func _(x *p0.ConnectLimit) { var _ *int = &x.MaxConnections }
func _(x *p0.ConnectLimit) { var _ func() bool = x.None }

const _ = p0.ConnectOK
const _ = p0.ConnectRejected

var _ func() []string = p0.ConnectResults

const _ = p0.ConnectThrottled
const _ = p0.ContentBytes
const _ = p0.ContentJSON

var _ func(known string, data []byte) string = p0.ContentOf

const _ = p0.ContentText

var _ func(spec []byte, into any, checks ...func() error) error = p0.Decode
var _ func() p0.ConnectLimit = p0.DefaultConnectLimit
var _ func(initial p1.Duration, longest p1.Duration) p0.Reconnect = p0.DefaultReconnect

const _ = p0.DropBufferFull
const _ = p0.DropExpression
const _ = p0.DropInvalidUTF8

var _ func() []string = p0.DropReasons

const _ = p0.DropRefused
const _ = p0.DropStopped
const _ = p0.DropTooBig

var _ func(schema map[string]any, visit func(path string, field map[string]any)) = p0.EachField
var _ func(v any) ([]byte, error) = p0.EncodeJSON
var _ func(ctx p2.Context) bool = p0.Ended
var _ func(err error) error = p0.ExplainTLS

func _[E any, R any]()                       { var _ p0.Expression[E, R] }
func _[E any, R any](x *p0.Expression[E, R]) { var _ func() bool = x.Empty }
func _[E any, R any](x *p0.Expression[E, R]) { var _ func(values E) (R, error) = x.Eval }
func _[E any, R any](x *p0.Expression[E, R]) { var _ func(field string) []string = x.Members }
func _[E any, R any](x *p0.Expression[E, R]) { var _ func() string = x.String }
func _[E any, R any](x *p0.Expression[E, R]) { var _ func(b []byte) error = x.UnmarshalText }
func _[E any, R any](x *p0.Expression[E, R]) { var _ func(field string) bool = x.Uses }

const _ = p0.FateDead
const _ = p0.FateDelivered
const _ = p0.FateDropped
const _ = p0.FateInDoubt
const _ = p0.FateWaiting

var _ func() []string = p0.Fates

const _ = p0.FenceHeader

var _ p0.Gap

func _(x *p0.Gap) { var _ *p1.Time = &x.From }
func _(x *p0.Gap) { var _ *p1.Time = &x.To }
func _(x *p0.Gap) { var _ *string = &x.Reason }
func _(x *p0.Gap) { var _ func() p1.Duration = x.Length }

var _ func(c p3.Claim) *p0.Gap = p0.GapBefore
var _ p0.Guard

func _(x *p0.Guard) { var _ *bool = &x.AllowLoopback }
func _(x *p0.Guard) { var _ *bool = &x.AllowPrivate }
func _(x *p0.Guard) { var _ *[]p4.AddrPort = &x.Store }
func _(x *p0.Guard) { var _ *func() []p4.AddrPort = &x.StoreNow }
func _(x *p0.Guard) { var _ *int = &x.Descriptors }
func _(x *p0.Guard) { var _ *p0.Meter = &x.Meter }
func _(x *p0.Guard) {
	var _ func(ctx p2.Context, n p0.Network, network string, addr string) (p5.Conn, error) = x.Connect
}
func _(x *p0.Guard) { var _ func() *p5.Dialer = x.Dialer }
func _(x *p0.Guard) { var _ func(n p0.Network) *p5.Dialer = x.DialerWithin }

var _ func(list []p0.Statuses, status int) bool = p0.HasStatus
var _ p0.Headers

func _(x *p0.Headers) { var _ func(own ...string) error = x.Check }
func _(x *p0.Headers) { var _ func(name string) bool = x.Has }
func _(x *p0.Headers) { var _ func() (p6.Header, error) = x.Read }

var _ func(raw string) string = p0.HostOf
var _ func(err error) bool = p0.IsBlocked
var _ func(value string) bool = p0.IsHeaderValue
var _ func(b []byte) bool = p0.IsJSON
var _ func(state string) bool = p0.IsOpen
var _ func(name string) bool = p0.IsToken
var _ func(contentType string, data []byte) (resolved string, member string, value p7.RawMessage, err error) = p0.JSONData
var _ func(low p1.Duration, high p1.Duration) p1.Duration = p0.Jitter

const _ = p0.JitterEqual
const _ = p0.JitterFull
const _ = p0.JitterNone

var _ func(paths ...string) = p0.KeepFiles
var _ func(value any) ([]any, bool) = p0.List
var _ func(s string) p0.Secret = p0.Literal
var _ p0.Meter

func _(x *p0.Meter) { var _ *func(kind string, state string, n int) = &x.Connections }
func _(x *p0.Meter) { var _ *func(kind string, result string) = &x.Connects }
func _(x *p0.Meter) { var _ *func(p1.Duration) = &x.Throttled }
func _(x *p0.Meter) { var _ *func(kind string) = &x.Received }
func _(x *p0.Meter) { var _ *func(kind string, reason string, n int) = &x.Dropped }
func _(x *p0.Meter) { var _ *func(kind string, length p1.Duration) = &x.Missed }
func _(x *p0.Meter) { var _ *func(sink string, took p1.Duration, ok bool) = &x.Sent }
func _(x *p0.Meter) { var _ *func(reason string) = &x.Blocked }
func _(x *p0.Meter) { var _ *func(result string, took p1.Duration) = &x.Attempts }
func _(x *p0.Meter) { var _ *func(fate string) = &x.Deliveries }
func _(x *p0.Meter) { var _ *func(p1.Duration) = &x.Lags }
func _(x *p0.Meter) { var _ *func(n int) = &x.Doubts }
func _(x *p0.Meter) { var _ *func(n int) = &x.Disabled }
func _(x *p0.Meter) { var _ *func(state string, n int) = &x.Breakers }
func _(x *p0.Meter) { var _ *func(kind string, result string, took p1.Duration) = &x.Polls }
func _(x *p0.Meter) { var _ *func(change string, n int) = &x.Sourced }
func _(x *p0.Meter) { var _ *func() = &x.Gaps }
func _(x *p0.Meter) { var _ *func(reason string, n int) = &x.Trimmed }
func _(x *p0.Meter) { var _ func(result string, took p1.Duration) = x.Attempt }
func _(x *p0.Meter) { var _ func(reason string) = x.Block }
func _(x *p0.Meter) { var _ func(from string, to string) = x.Breaker }
func _(x *p0.Meter) { var _ func(kind string, result string) = x.Connect }
func _(x *p0.Meter) { var _ func(kind string, from string, to string) = x.Connection }
func _(x *p0.Meter) { var _ func(fate string) = x.Delivery }
func _(x *p0.Meter) { var _ func(off bool) = x.Disable }
func _(x *p0.Meter) { var _ func(kind string, reason string, n int) = x.Drop }
func _(x *p0.Meter) { var _ func() = x.Gap }
func _(x *p0.Meter) { var _ func(n int) = x.InDoubt }
func _(x *p0.Meter) { var _ func(d p1.Duration) = x.Lag }
func _(x *p0.Meter) { var _ func(kind string, g p0.Gap) = x.Miss }
func _(x *p0.Meter) { var _ func(kind string, result string, took p1.Duration) = x.Poll }
func _(x *p0.Meter) { var _ func(kind string) = x.Receive }
func _(x *p0.Meter) { var _ func(sink string, took p1.Duration, ok bool) = x.Send }
func _(x *p0.Meter) { var _ func(change string, n int) = x.Source }
func _(x *p0.Meter) { var _ func(waited p1.Duration) = x.Throttle }
func _(x *p0.Meter) { var _ func(reason string, n int) = x.Trim }

var _ p0.Mistakes

func _(x *p0.Mistakes) { var _ *[]*p0.SpecError = &x.All }
func _(x *p0.Mistakes) { var _ func() string = x.Error }
func _(x *p0.Mistakes) { var _ func() bool = x.Overlooked }
func _(x *p0.Mistakes) { var _ func() []error = x.Unwrap }

var _ p0.Moment

func _(x *p0.Moment) { var _ func(now p1.Time) bool = x.Passed }
func _(x *p0.Moment) { var _ func(b []byte) error = x.UnmarshalText }

var _ p0.Network

func _(x *p0.Network) { var _ *bool = &x.AllowHTTP }
func _(x *p0.Network) { var _ *[]p4.Prefix = &x.AllowCIDRs }
func _(x *p0.Network) { var _ *[]p4.Prefix = &x.DenyCIDRs }
func _(x *p0.Network) { var _ *[]int = &x.Ports }
func _(x *p0.Network) { var _ *string = &x.Proxy }
func _(x *p0.Network) { var _ *p0.Secret = &x.ProxyPassword }
func _(x *p0.Network) { var _ func() error = x.Check }
func _(x *p0.Network) { var _ func(field string, port string) error = x.CheckPort }
func _(x *p0.Network) { var _ func(field string, raw string) error = x.CheckURL }

var _ func(nodes func() int, m p0.Meter) *p0.Budgets = p0.NewBudgets
var _ p0.Original

func _(x *p0.Original) { var _ *[]byte = &x.Raw }
func _(x *p0.Original) { var _ *any = &x.Value }
func _(x *p0.Original) { var _ func(v any) ([]byte, error) = x.Encode }
func _(x *p0.Original) { var _ func(v any) (data []byte, contentType string, err error) = x.Write }

var _ func(field string, problem string) error = p0.Overlooked
var _ func(data []byte) any = p0.ParseData
var _ func(data []byte) (any, error) = p0.ParseExact
var _ func(data []byte) (any, error) = p0.ParseJSON
var _ p0.Pauses

func _(x *p0.Pauses) { var _ *p0.Backoff = &x.Backoff }
func _(x *p0.Pauses) { var _ func() p1.Duration = x.Ceiling }
func _(x *p0.Pauses) { var _ func() p1.Duration = x.Long }
func _(x *p0.Pauses) { var _ func(worked p1.Duration) p1.Duration = x.Next }
func _(x *p0.Pauses) { var _ func() = x.Reset }
func _(x *p0.Pauses) { var _ func() p1.Duration = x.Unauthorized }

var _ func(s string, also string) string = p0.PercentEncode

const _ = p0.Poll2xx
const _ = p0.Poll304
const _ = p0.Poll3xx
const _ = p0.Poll429
const _ = p0.Poll4xx
const _ = p0.Poll5xx
const _ = p0.PollFailed

var _ func(status int) string = p0.PollResult
var _ func() []string = p0.PollResults
var _ p0.Rate

func _(x *p0.Rate) { var _ *int = &x.N }
func _(x *p0.Rate) { var _ *p1.Duration = &x.Per }
func _(x *p0.Rate) { var _ func() float64 = x.PerSecond }
func _(x *p0.Rate) { var _ func(b []byte) error = x.UnmarshalText }

var _ func(body p8.Reader) []byte = p0.ReadRefusal
var _ p0.Reconnect

func _(x *p0.Reconnect) { var _ *p3.Duration = &x.Initial }
func _(x *p0.Reconnect) { var _ *p3.Duration = &x.Max }
func _(x *p0.Reconnect) { var _ *float64 = &x.Multiplier }
func _(x *p0.Reconnect) { var _ *string = &x.Jitter }
func _(x *p0.Reconnect) { var _ *p3.Duration = &x.StableAfter }
func _(x *p0.Reconnect) { var _ *p3.Duration = &x.OnAuthFailure }
func _(x *p0.Reconnect) { var _ func() error = x.Check }
func _(x *p0.Reconnect) { var _ func(failures int) p0.Pauses = x.Pauses }

var _ func(raw string) string = p0.RedactURL
var _ func(h p6.Header, now p1.Time, maxDelay p1.Duration) p1.Duration = p0.RetryAfter
var _ func(body []byte) string = p0.Said
var _ func(check func(p7.RawMessage) error) (map[string]any, error) = p0.Schema
var _ p0.Secret

func _(x *p0.Secret) { var _ func() string = x.GoString }
func _(x *p0.Secret) { var _ func() p9.Value = x.LogValue }
func _(x *p0.Secret) { var _ func() ([]byte, error) = x.MarshalJSON }
func _(x *p0.Secret) { var _ func() (string, error) = x.Read }
func _(x *p0.Secret) { var _ func() string = x.String }
func _(x *p0.Secret) { var _ func(b []byte) error = x.UnmarshalJSON }
func _(x *p0.Secret) { var _ func() (string, bool) = x.Written }

var _ p0.Secrets

func _(x *p0.Secrets)         { var _ func() error = x.Check }
func _(x *p0.Secrets)         { var _ func(field string, raw string) (string, error) = x.CheckURL }
func _(x *p0.Secrets)         { var _ func(raw string) (string, error) = x.FillURL }
func _(x *p0.Secrets)         { var _ func(raw string) string = x.RedactURL }
func _[E any]()               { var _ p0.Shape[E] }
func _[E any](x *p0.Shape[E]) { var _ *p0.Expression[E, bool] = &x.Filter }
func _[E any](x *p0.Shape[E]) { var _ *p0.Expression[E, any] = &x.Transform }
func _[E any](x *p0.Shape[E]) { var _ func(values E, data *[]byte, contentType *string) error = x.Make }
func _[E any](x *p0.Shape[E]) {
	var _ func(from *p0.Original, values E, data *[]byte, contentType *string) error = x.MakeOf
}
func _[E any](x *p0.Shape[E]) { var _ func(values E) (bool, error) = x.Wants }

const _ = p0.SinkEvent
const _ = p0.SinkFile
const _ = p0.SinkHTTP
const _ = p0.SinkNATS

var _ func() []string = p0.SinkNames

const _ = p0.SinkReceive
const _ = p0.SinkRedis
const _ = p0.SinkStdout

var _ p0.Size

func _(x *p0.Size) { var _ func() ([]byte, error) = x.MarshalText }
func _(x *p0.Size) { var _ func(b []byte) error = x.UnmarshalText }

const _ = p0.SourceAdded

var _ func() []string = p0.SourceChanges

const _ = p0.SourceRefused
const _ = p0.SourceRemoved
const _ = p0.SourceUpdated

var _ p0.SpecError

func _(x *p0.SpecError) { var _ *int = &x.Line }
func _(x *p0.SpecError) { var _ *int = &x.Column }
func _(x *p0.SpecError) { var _ *string = &x.Field }
func _(x *p0.SpecError) { var _ *string = &x.Problem }
func _(x *p0.SpecError) { var _ *bool = &x.PassedBefore }
func _(x *p0.SpecError) { var _ func() string = x.Error }
func _(x *p0.SpecError) { var _ func() bool = x.Overlooked }
func _(x *p0.SpecError) { var _ func() string = x.Says }

const _ = p0.StateAuthFailed
const _ = p0.StateBackingOff
const _ = p0.StateConnected
const _ = p0.StateConnecting
const _ = p0.StateSilent
const _ = p0.StateSinkBlocked
const _ = p0.StateWaiting

var _ func() []string = p0.States
var _ p0.Statuses

func _(x *p0.Statuses) { var _ func(b []byte) error = x.UnmarshalText }

var _ func(texts ...string) []p0.Statuses = p0.StatusesOf
var _ p0.TLS

func _(x *p0.TLS) { var _ *string = &x.CAFile }
func _(x *p0.TLS) { var _ *string = &x.CertFile }
func _(x *p0.TLS) { var _ *string = &x.KeyFile }
func _(x *p0.TLS) { var _ *string = &x.ServerName }
func _(x *p0.TLS) { var _ *bool = &x.InsecureSkipVerify }
func _(x *p0.TLS) { var _ *string = &x.MinVersion }
func _(x *p0.TLS) { var _ func() error = x.Check }
func _(x *p0.TLS) {
	var _ func(ctx p2.Context, conn p5.Conn, addr string, protos ...string) (*p10.Conn, error) = x.Client
}
func _(x *p0.TLS) {
	var _ func(host string, protos ...string) (config *p10.Config, err error) = x.Config
}

var _ func(c p3.Claim, log *p9.Logger) = p0.TellFiles

func _[E any]() { var _ p0.Template[E] }
func _[E any](x *p0.Template[E]) {
	var _ func(field string, secrets map[string]p0.Secret) error = x.Check
}
func _[E any](x *p0.Template[E]) {
	var _ func(values E, secrets map[string]p0.Secret) (string, error) = x.Fill
}
func _[E any](x *p0.Template[E]) {
	var _ func(values E, secrets map[string]p0.Secret) (string, error) = x.FillForm
}
func _[E any](x *p0.Template[E]) { var _ func(values E) (string, error) = x.FillHeader }
func _[E any](x *p0.Template[E]) { var _ func(values E) (string, error) = x.FillURL }
func _[E any](x *p0.Template[E]) {
	var _ func(values E, secrets map[string]p0.Secret) (string, error) = x.FillValue
}
func _[E any](x *p0.Template[E]) {
	var _ func(values E, secrets map[string]p0.Secret) (string, error) = x.FillXML
}
func _[E any](x *p0.Template[E]) { var _ func(field string) []string = x.Members }
func _[E any](x *p0.Template[E]) { var _ func() (whole string, fixed string) = x.Outline }
func _[E any](x *p0.Template[E]) { var _ func(b []byte) error = x.UnmarshalJSON }
func _[E any](x *p0.Template[E]) { var _ func(b []byte) error = x.UnmarshalText }
func _[E any](x *p0.Template[E]) { var _ func(field string) bool = x.Uses }

var _ func(status int) bool = p0.TooMany

const _ = p0.TrimMaxEvents
const _ = p0.TrimMaxRetention
const _ = p0.TrimPassed

var _ func() []string = p0.TrimReasons
var _ func(ctx p2.Context, d p1.Duration) error = p0.Wait
var _ func(ctx p2.Context) (p2.Context, p2.CancelFunc) = p0.WithCancel
var _ func(ctx p2.Context, d p1.Duration, cause error) (p2.Context, p2.CancelFunc) = p0.WithTimeout
var _ func(field string, err error) error = p0.Within
var _ func(body []byte) string = p0.Words
var _ func(field string, problem string) error = p0.Wrong
var _ func(cond bool, field string, problem string) error = p0.WrongIf
