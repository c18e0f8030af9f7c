package redis

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
)

// ownConn is the unshared connection of a stream or list resource to the server that has its key.
type ownConn struct {
	*redisconn.Conn
	asking     bool   // the key's slot is migrating to this server, so commands need ASKING first
	reported   bool   // the feed has reported that it is connected
	askingSent []bool // for each awaited reply, whether a reply to ASKING precedes it
}

// send pipelines commands. The caller must call receive once for each.
func (o *ownConn) send(commands ...[]any) error {
	inTx := false // one ASKING covers a whole transaction
	for _, c := range commands {
		needsAsking := o.asking && !inTx
		if needsAsking {
			if err := o.Send("ASKING"); err != nil {
				return err
			}
		}
		name := fmt.Sprint(c[0])
		if err := o.Send(name, c[1:]...); err != nil {
			return err
		}
		o.askingSent = append(o.askingSent, needsAsking)
		inTx = name == "MULTI" || inTx && name != "EXEC"
	}
	return o.Flush()
}

// receive returns the reply to the oldest unanswered command.
func (o *ownConn) receive() (any, error) {
	askingSent := o.askingSent[0]
	o.askingSent = o.askingSent[1:]
	if askingSent {
		if _, err := o.Receive(); err != nil {
			return nil, err
		}
	}
	return o.Receive()
}

// do sends one command and returns its reply.
func (o *ownConn) do(command ...any) (any, error) {
	if err := o.send(command); err != nil {
		return nil, err
	}
	return o.receive()
}

// redirect is the target of a MOVED or ASK reply. The zero value stands for the server in the spec.
type redirect struct {
	addr   string
	asking bool
}

// keepConnected calls use with one connection after another until the run ends, following redirects and backing off
// after failures. A connection is closed when connCtx ends, at the latest. keepConnected returns the cause of the run's
// context, or an error of the state store, which reconnecting cannot fix.
func (f *feed) keepConnected(connCtx context.Context, use func(*ownConn) error) error {
	return f.connector.Run(f.ctx, func() *pipeline.Failure {
		cause, to := f.connectOnce(connCtx, redirect{}, use)
		for redirects := 0; to.addr != "" && redirects < maxRedirects && fence.Cause(f.ctx) == nil; redirects++ {
			cause, to = f.connectOnce(connCtx, to, use)
		}
		if errors.Is(cause, state.ErrFenced) || errors.Is(cause, state.ErrUnsettled) {
			cause.Retry = pipeline.RetryInNextRun
		}
		return cause
	})
}

// connectOnce calls use with a new connection. It returns why the connection ended, and the redirect that the cluster
// replied with, if any.
func (f *feed) connectOnce(connCtx context.Context, at redirect, use func(*ownConn) error) (cause *pipeline.Failure, to redirect) {
	dial := func(ctx context.Context) (*redisconn.Conn, error) {
		return f.env.Redis.DialAt(ctx, &f.spec.Target, at.addr, time.Duration(f.spec.blockTimeout()+f.spec.Ping.Timeout))
	}
	cause = runConnection(f.ctx, &f.connector, &f.spec.Target, f.spec.ConnectLimit, dial, func(conn *redisconn.Conn) error {
		defer context.AfterFunc(connCtx, func() { _ = conn.Close() })()
		conn.SetLimits(f.spec.limits())
		f.chargeReads(connCtx, conn)
		defer f.out.Hold(0)
		err := use(&ownConn{Conn: conn, asking: at.asking})
		to.addr, to.asking = redisconn.ParseRedirect(err, conn.Addr)
		return err
	})
	return cause, to
}

// reportConnected reports and logs the connected state, once per connection.
func (f *feed) reportConnected(c *ownConn, more ...any) {
	if !c.reported {
		c.reported = true
		f.connector.ShowConnected(append([]any{"address", c.Addr}, more...)...)
	}
}

// shutdownContext returns the context for writes that record progress. It outlives the run's context by
// timeouts.FinalWrite, so that the next holder need not repeat what the sink has accepted.
func (f *feed) shutdownContext() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(f.claim.Held)
	unbind := context.AfterFunc(f.ctx, func() { time.AfterFunc(timeouts.FinalWrite.Duration(), cancel) })
	return ctx, func() { unbind(); cancel() }
}
