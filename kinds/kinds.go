// Package kinds has the built-in kinds of resource for programs that hold kinds of their own with package drm: feeds
// over websockets and redis, polls, webhooks, and the sources that list them.
//
//	node, err := drm.Open(ctx, drm.Options{})
//	kinds.Add(node, kinds.Options{Receive: func(ctx context.Context, m kinds.Message) error { … }})
//	err = node.Run(ctx)
//
// "drm run" is a program written with it. Importing this package links what the kinds speak: websockets, redis, NATS
// and expressions. Package drm alone links none of that.
package kinds

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/api"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/descriptors"
	"github.com/drm-cluster/drm/internal/logs"
	"github.com/drm-cluster/drm/internal/parts"
	"github.com/drm-cluster/drm/internal/rates"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/natsconn"
	"github.com/drm-cluster/drm/resources/post"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/resources/redisconn"
	"github.com/drm-cluster/drm/resources/trim"
	"github.com/drm-cluster/drm/resources/webhook"
	"github.com/drm-cluster/drm/resources/websocket"
	"github.com/drm-cluster/drm/sink"
)

// Message is one thing that a resource received.
type Message = sink.Message

// Options says what the kinds of a node may do and where what they receive goes. The zero value holds everything, with
// standard output as the sink of specs that name none, and connects to public addresses only.
type Options struct {
	// Receive takes the messages of resources whose sink has the type "receive", which run only on nodes that have a
	// Receive, and of those without a sink that happen to run here. Messages of one resource come one at a time and in
	// order. After an error or a panic the same message comes again, with backoff. An error made by drm.Permanent
	// refuses the message: it is counted and dropped, or goes to the sink's dead_letter topic.
	//
	// A message may have come before: Message.ID tells, and Message.Epoch, which grows with each holder. ctx ends with
	// the right to hold the resource.
	Receive func(ctx context.Context, m Message) error
	// Stdout is written to by sinks of type stdout; default os.Stdout. With Receive there are none.
	Stdout io.Writer

	// AllowPrivate and AllowLoopback let resources connect to private networks, and to this machine.
	AllowPrivate, AllowLoopback bool
	// SinkDir is the directory below which sinks of type file may write; empty: nowhere.
	SinkDir string
	// MaxBacklog is how many events of a topic may lie before the quickest of its webhooks until no more are taken; 0:
	// any number.
	MaxBacklog int
}

// Add has a node hold all built-in kinds. Call it before the node runs, once.
func Add(node *drm.Node, o Options) {
	if o.Stdout == nil {
		o.Stdout = os.Stdout
	}
	all := &bundle{o: o}
	for _, kind := range Names() {
		node.Handle(kind, maker{all, kind})
	}
}

// bundle makes the runners of a node, which share what they are made of.
type bundle struct {
	o    Options
	once sync.Once
	all  map[string]cluster.Runner
}

// maker is the drm.Handler of one kind.
type maker struct {
	*bundle
	kind string
}

// Hold implements drm.Handler. The node runs what Make returns instead.
func (maker) Hold(context.Context, *drm.Resource) error {
	return errors.New("a built-in kind is held by its runner")
}

// Make implements parts.Maker.
func (m maker) Make(p *parts.Parts) cluster.Runner {
	m.once.Do(func() { m.all = m.o.runners(p) })
	return m.all[m.kind]
}

// runners makes the runner of each kind, and has the node serve, count and close what belongs to them.
func (o Options) runners(p *parts.Parts) map[string]cluster.Runner {
	counted, quiet := metrics.Add(p.Metrics, Names()), &burst{}
	meter := quiet.watch(counted.Meter())
	p.Rates = rates.New(p.Node, p.Backlogs())
	meter.Rates = p.Rates
	p.Watch = append(p.Watch, p.Rates.Observe)
	p.Beside = append(p.Beside, p.Rates.Run)
	log := slog.New(logs.Limit(p.Log.Handler()))
	files, err := descriptors.Read()
	if err != nil {
		p.Log.Warn("resources may open as many connections as there is room for", "err", err)
	} else if files.Limit > 0 {
		p.Log.Info("the limit of open files leaves room for connections of resources", "connections", files.Resources, "limit", files.Limit)
	}
	guard := &resources.Guard{
		AllowLoopback: o.AllowLoopback, AllowPrivate: o.AllowPrivate, StoreNow: (&etcdAddresses{store: p.Store, log: p.Log}).now,
		Descriptors: files.Resources, Meter: meter,
	}
	agent := "drm/" + p.Version
	clients := post.NewClients(guard)
	nats := natsconn.New(natsconn.Options{Guard: guard, Name: agent + " " + p.Node, Log: log})
	dialer := redisconn.NewDialer(guard)
	if p.Topics != nil {
		p.Full = trim.NewGate(p.Topics, p.Store, o.MaxBacklog, p.Log).Full
	}
	sinks := sink.NewSet(sink.Options{
		Stdout: o.Stdout, Receive: o.Receive, Clients: clients, NATS: nats, Redis: dialer, Dir: o.SinkDir,
		Publish: p.Publish, Full: p.Full, Meter: meter,
	})
	if o.Receive != nil {
		offerReceive(p)
	}
	budgets := resources.NewBudgets(func() int { return p.Stats().Working }, meter)
	all := runners(equipment{
		origin: originOf(p.Store), agent: agent, store: p.Store, topics: p.Topics, book: p.Book, guard: guard, budgets: budgets, clients: clients,
		nats: nats, dialer: dialer, sinks: sinks, meter: meter, log: log, own: p.Runners,
		publish: p.Publish,
		pulls:   pull.NewSet(pull.Options{Clients: clients, Budgets: budgets, Agent: agent, Meter: meter, Log: log}),
	})
	p.Watch = append(p.Watch, quiet.observe)
	p.Beside = append(p.Beside, func(ctx context.Context) error { quiet.run(ctx); return nil })
	p.After = append(p.After, func() {
		clients.Close()
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if err := sinks.Close(ctx); err != nil {
			p.Log.Warn("close sinks", "err", err)
		}
	})
	p.Send = all[websocket.Kind].(*websocket.Runner).Send
	if p.Store != nil {
		counted.CollectBacklog(p.Topics.Unread)
		p.Routes = append(p.Routes, api.Deliveries(webhook.NewOperator(p.Store))...)
		tidier := newTidier(p.Store, p.Log)
		p.Kept = tidier.need
		p.Beside = append(p.Beside, func(ctx context.Context) error { tidier.run(ctx); return nil })
	}
	p.Begin = func(c cluster.Claim) {
		if all[c.Key.Kind] != nil {
			resources.TellFiles(c, log)
		}
	}
	return all
}
