// Code generated from the exported names of a released main. DO NOT EDIT.

package surface

import (
	p4 "context"
	p2 "github.com/drm-cluster/drm/resources"
	p0 "github.com/drm-cluster/drm/resources/post"
	p5 "io"
	p1 "net/http"
	p6 "net/url"
	p3 "time"
)

var _ p0.Answer

func _(x *p0.Answer) { var _ *int = &x.Status }
func _(x *p0.Answer) { var _ *p1.Header = &x.Header }
func _(x *p0.Answer) { var _ *[]byte = &x.Body }
func _(x *p0.Answer) { var _ *bool = &x.Accepted }
func _(x *p0.Answer) { var _ *error = &x.Unclear }
func _(x *p0.Answer) { var _ *bool = &x.ToLogin }

var _ p0.Auth

func _(x *p0.Auth) { var _ func(n *p2.Network) error = x.Check }
func _(x *p0.Auth) { var _ func() bool = x.Digest }
func _(x *p0.Auth) { var _ func() string = x.Header }
func _(x *p0.Auth) { var _ func() bool = x.NeedsToken }
func _(x *p0.Auth) { var _ func() []string = x.SpecTypes }
func _(x *p0.Auth) { var _ func(b []byte) error = x.UnmarshalJSON }

var _ p0.Clients

func _(x *p0.Clients) { var _ func() = x.Close }
func _(x *p0.Clients) {
	var _ func(t *p0.Target, n p2.Network, connectTimeout p3.Duration) *p0.Poster = x.Open
}

var _ func() p0.Signing = p0.DefaultSigning
var _ func() p0.Target = p0.DefaultTarget
var _ p0.Endpoint

func _(x *p0.Endpoint) { var _ *string = &x.URL }
func _(x *p0.Endpoint) { var _ *p2.Secrets = &x.Secrets }
func _(x *p0.Endpoint) { var _ *p2.Headers = &x.Headers }
func _(x *p0.Endpoint) { var _ *p0.Auth = &x.Auth }
func _(x *p0.Endpoint) { var _ *p2.TLS = &x.TLS }
func _(x *p0.Endpoint) { var _ func() (string, error) = x.Address }
func _(x *p0.Endpoint) { var _ func(n *p2.Network, own ...string) error = x.Check }
func _(x *p0.Endpoint) { var _ func(n *p2.Network, field string, raw string) error = x.CheckURL }

var _ p0.Error

func _(x *p0.Error) { var _ *string = &x.URL }
func _(x *p0.Error) { var _ *error = &x.Err }
func _(x *p0.Error) { var _ *bool = &x.Sent }
func _(x *p0.Error) { var _ func() string = x.Error }
func _(x *p0.Error) { var _ func() error = x.Unwrap }

const _ = p0.ExpectContinue
const _ = p0.Fresh

var _ p0.Key

func _(x *p0.Key) { var _ *p2.Secret = &x.Secret }
func _(x *p0.Key) { var _ *p2.Moment = &x.NotAfter }

var _ p0.Message

func _(x *p0.Message) { var _ *string = &x.ID }
func _(x *p0.Message) { var _ *string = &x.URL }
func _(x *p0.Message) { var _ *p1.Header = &x.Header }
func _(x *p0.Message) { var _ *[]byte = &x.Body }
func _(x *p0.Message) { var _ *bool = &x.Placed }
func _(x *p0.Message) { var _ *bool = &x.Once }
func _(x *p0.Message) { var _ *func(h p1.Header, token string) (to string, err error) = &x.Fill }
func _(x *p0.Message) { var _ *func() (onWrite func(), err error) = &x.BeforeWrite }

var _ func(egressGuard *p2.Guard) *p0.Clients = p0.NewClients
var _ p0.Places

func _(x *p0.Places) { var _ func(n int) bool = x.Ask }
func _(x *p0.Places) { var _ func() = x.Came }
func _(x *p0.Places) { var _ func() = x.Close }
func _(x *p0.Places) { var _ func() <-chan struct{} = x.Come }
func _(x *p0.Places) { var _ func() int = x.Count }
func _(x *p0.Places) { var _ func(n int) = x.Keep }
func _(x *p0.Places) { var _ func(n int) = x.Share }

var _ p0.Poster

func _(x *p0.Poster) { var _ func(ctx p4.Context, header p1.Header, status int) = x.Answered }
func _(x *p0.Poster) {
	var _ func(ctx p4.Context, method string, to string, h p1.Header) (*p0.Answer, error) = x.Ask
}
func _(x *p0.Poster) { var _ func(ctx p4.Context, r p0.Request) (*p0.Response, error) = x.Fetch }
func _(x *p0.Poster) { var _ func(ctx p4.Context) (p1.Header, error) = x.Header }
func _(x *p0.Poster) { var _ func() *p0.Places = x.Places }
func _(x *p0.Poster) { var _ func(ctx p4.Context, m p0.Message) (*p0.Answer, error) = x.Post }

var _ p0.Request

func _(x *p0.Request) { var _ *string = &x.Method }
func _(x *p0.Request) { var _ *string = &x.URL }
func _(x *p0.Request) { var _ *p1.Header = &x.Header }
func _(x *p0.Request) { var _ *p1.Header = &x.Default }
func _(x *p0.Request) { var _ *[]byte = &x.Body }
func _(x *p0.Request) { var _ *int = &x.Redirects }
func _(x *p0.Request) { var _ *bool = &x.Finite }
func _(x *p0.Request) { var _ *func(h p1.Header, to string) error = &x.FillHeader }

var _ p0.Response

func _(x *p0.Response) { var _ *int = &x.Status }
func _(x *p0.Response) { var _ *p1.Header = &x.Header }
func _(x *p0.Response) { var _ *p5.ReadCloser = &x.Body }
func _(x *p0.Response) { var _ **p6.URL = &x.URL }
func _(x *p0.Response) { var _ *bool = &x.Bare }

const _ = p0.Reuse

var _ func(a *p6.URL, b *p6.URL) bool = p0.SameOrigin
var _ p0.Signing

func _(x *p0.Signing) { var _ *string = &x.Scheme }
func _(x *p0.Signing) { var _ *[]p0.Key = &x.Keys }
func _(x *p0.Signing) { var _ *string = &x.Header }
func _(x *p0.Signing) { var _ *string = &x.Value }
func _(x *p0.Signing) { var _ *string = &x.Content }
func _(x *p0.Signing) { var _ *string = &x.Hash }
func _(x *p0.Signing) { var _ *string = &x.Encoding }

var _ p0.Target

func _(x *p0.Target) { var _ *p0.Endpoint = &x.Endpoint }
func _(x *p0.Target) { var _ *string = &x.Method }
func _(x *p0.Target) { var _ *string = &x.Connection }
func _(x *p0.Target) { var _ *p0.Signing = &x.Signing }
func _(x *p0.Target) { var _ func() (string, error) = x.Address }
func _(x *p0.Target) { var _ func(n *p2.Network, own ...string) error = x.Check }
func _(x *p0.Target) { var _ func(n *p2.Network, field string, raw string) error = x.CheckURL }
