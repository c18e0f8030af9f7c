//go:build linux && e2e

package overload

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/provider"
	"github.com/drm-cluster/drm/internal/testing/redistest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// load is what a group of feeds is offered.
type load struct {
	name               string
	feeds, count, size int      // each feed gets count messages of size bytes
	sharesSink         bool     // all feeds have the same sink URL
	sample             []string // the sources that are played without -overload.all
	waveSize           int      // the feeds that get their messages together; 0 means all
}

var loads = []load{
	{"outage", 400, 4, 300_000, true, []string{"websockets", "streams", "polls", "redis-lists"}, 0},
	{"crowd", 640, 1, 4_000_000, false, []string{"websockets"}, 0}, // memoryLimit has room for a tenth of these messages
}

// source describes one way in which a feed gets its messages.
type source struct {
	name, resourceKind string
	sizeField          string // limits a message to 1 MiB by default
	route              string // the URL at the flood's server, with %s for its address; empty for Redis
	newSpec            func(id string) provider.Spec
	command            []any // adds a message to Redis; publish inserts the key as the first argument, and appends the message
}

var sources = []source{
	{"websockets", "websocket", "max_message_size", "ws://%s/ws", func(string) provider.Spec { return provider.Spec{} }, nil},
	{"streams", "http_poll", "", "http://%s/sse", func(string) provider.Spec { return provider.Spec{"stream": "sse"} }, nil},
	{"polls", "http_poll", "", "http://%s/document", func(string) provider.Spec { return provider.Spec{"interval": "1s"} }, nil},
	{"streams-http2", "http_poll", "", "https://%s/sse", func(string) provider.Spec { return provider.Spec{"stream": "sse"} }, nil},
	{"polls-http2", "http_poll", "", "https://%s/document", func(string) provider.Spec { return provider.Spec{"interval": "1s"} }, nil},
	{"redis-streams", "redis", "max_payload", "", func(id string) provider.Spec {
		// Each read begins with XINFO, whose reply has the first and the last entry. By default, an idle crowd would
		// read a gigabyte of those a second, also with a working sink.
		return provider.Spec{"mode": "stream", "stream": provider.Spec{"key": id, "start": "0", "block": "5m"}}
	}, []any{"XADD", "*", "message"}},
	{"redis-lists", "redis", "max_payload", "", func(id string) provider.Spec {
		return provider.Spec{"mode": "list", "list": provider.Spec{"key": id}}
	}, []any{"RPUSH"}},
	{"redis-channels", "redis", "max_payload", "", func(id string) provider.Spec {
		return provider.Spec{"channels": []string{id}}
	}, []any{"PUBLISH"}},
}

// outage is a flood of large messages from one source. Its methods are for the test's goroutine.
type outage struct {
	*flood
	source source
	redis  *redistest.Server // nil unless the source is Redis
	// The source's server, and the file with its certificate if it has HTTP/2.
	origin, caFile string
	peak           atomic.Pointer[usage]
}

// usage is the node's memory at one moment, in bytes.
type usage struct {
	own, unread int64
	err         error
}

func (u usage) String() string {
	return fmt.Sprintf("%d MiB, and %d in its sockets", u.own>>20, u.unread>>20)
}

// playOutage offers the feeds several times the node's memory while their sink is down.
func playOutage(t *testing.T, program string, l load, src source) {
	o := startOutage(t, program, src)
	// The HTTP/2 windows of a crowd exceed the memory. If they filled at once, they would do so with a working sink too.
	if o.mayReconnect = o.caFile != "" && !l.sharesSink; o.mayReconnect {
		l.waveSize = l.feeds / len(o.waves)
	}
	o.putFeeds("blocked", l, "http://"+o.address+"/flaky/")
	o.await("the feeds connect", l.feeds, o.countOpen)
	o.isDown.Store(true)
	close(o.begun)
	for wave := 1; l.waveSize > 0 && wave < len(o.waves); wave++ {
		o.await("a wave of feeds shows sink_blocked", wave*l.waveSize, o.countBlocked)
		close(o.waves[wave])
	}
	for seq := 1; seq <= l.count; seq++ {
		o.publish("blocked", l, seq)
	}
	o.await("the feeds show sink_blocked", l.feeds, o.countBlocked)
	o.awaitStandstill()

	o.playHealthyFeed("elsewhere", l.size, o.startServer())
	if l.sharesSink {
		o.playHealthyFeed("beside", l.size, o.address)
	}
	t.Logf("peak during the outage: %v", o.peak.Load())

	o.isDown.Store(false)
	countDropped := func() int64 { return 0 }
	if o.mayDrop {
		countDropped = o.readMetric(`drm_messages_dropped_total{kind="redis",reason="buffer_full"}`)
	}
	o.await("all messages arrive, or are counted as dropped", l.feeds*l.count, func() int64 {
		whole, _ := o.arrivals.countMessages("blocked", l)
		return whole + countDropped()
	})
	o.await("each dropped message has a gap in its place", l.feeds*l.count, func() int64 {
		whole, inGaps := o.arrivals.countMessages("blocked", l)
		return whole + inGaps
	})
	t.Logf("peak: %v; dropped: %d", o.peak.Load(), countDropped())
}

// startOutage starts a flood whose sinks work, and Redis if src needs it. It measures the node until the test ends.
func startOutage(t *testing.T, program string, src source) *outage {
	o := &outage{flood: startLimitedFlood(t, program), source: src}
	o.isDown.Store(false)
	o.sendsLittle.Store(true)
	o.mayDrop = src.name == "redis-channels"
	if o.origin = o.address; strings.HasPrefix(src.route, "https") {
		o.origin, o.caFile = o.startHTTP2Server()
	}
	if src.command != nil { // by default, Redis disconnects a subscriber that is 32 MiB behind
		o.redis = redistest.Start(t, "--save", "", "--client-output-buffer-limit", "pubsub 0 0 0")
		o.origin = o.redis.Addr
	}
	o.peak.Store(&usage{})
	var meter sync.WaitGroup
	t.Cleanup(meter.Wait)
	meter.Go(func() { wait.Poll(t.Context(), func() bool { return o.measure() != nil }) })
	return o
}

// measure raises the peak to the node's memory with what it has not read from the source. The kernel's high-water mark,
// less the program's file, covers the time between two calls. Only one goroutine may call measure.
func (o *outage) measure() error {
	pid := o.node.Worker.PID
	unread, err := countUnreadFrom(o.origin)
	for _, now := range []usage{
		{fleet.ReadMemory(pid, "RssAnon"), unread, err},
		{fleet.ReadMemory(pid, "VmHWM") - fleet.ReadMemory(pid, "RssFile"), 0, err},
	} {
		if peak := o.peak.Load(); err != nil || now.own+now.unread > peak.own+peak.unread {
			o.peak.Store(&now)
		}
	}
	return err
}

// checkPeak fails the test if the node has ever exceeded memoryLimit.
func (o *outage) checkPeak(what string) {
	peak := o.peak.Load()
	must(o.t, peak.err)
	if peak.own+peak.unread > memoryLimit {
		o.t.Fatalf("%s: want the worker to stay within %d MiB, got %v", what, memoryLimit>>20, peak)
	}
}

// await is awaitCount with checkPeak.
func (o *outage) await(what string, want int, read func() int64) {
	o.awaitCount(what, int64(want), func() int64 {
		defer o.checkPeak(what)
		return read()
	})
}

// putFeeds creates the feeds of l. Unless they share a sink, each adds its id to sinkURL.
func (o *outage) putFeeds(name string, l load, sinkURL string) {
	index := -1
	o.putEach(o.source.resourceKind, name, l.feeds, func(id string) provider.Spec {
		index++
		spec, url := o.source.newSpec(id), sinkURL
		if !l.sharesSink {
			url += id
		}
		spec["sink"] = provider.Spec{"type": "http", "url": url, "retry": provider.Spec{"max": "1s"}}
		if o.redis != nil {
			spec["url"] = o.redis.URL()
		} else {
			spec["url"] = fmt.Sprintf(o.source.route+"?count=%d&size=%d&wave=%d", o.origin, l.count, l.size, index/cmp.Or(l.waveSize, l.feeds))
		}
		if o.caFile != "" {
			spec["tls"] = provider.Spec{"ca_file": o.caFile}
		}
		if o.source.sizeField != "" && l.size >= 1<<20 {
			spec[o.source.sizeField] = "4MiB"
		}
		return spec
	})
}

// publish adds one message to Redis for each feed of l. The flood's server needs no such call.
func (o *outage) publish(name string, l load, seq int) {
	for i := 0; o.redis != nil && i < l.feeds; i++ {
		args := append([]any{fmt.Sprint(name, "-", i)}, o.source.command[1:]...)
		o.redis.Do(o.source.command[0].(string), append(args, o.shareMessage(seq, l.size))...)
		o.checkPeak("the messages are published")
	}
}

// countOpen returns the number of feeds that are ready for messages. A poll is ready once it has delivered message 0.
func (o *outage) countOpen() int64 {
	switch {
	case o.mayDrop:
		return int64(len(o.redis.Do("PUBSUB", "CHANNELS").([]any)))
	case o.redis != nil:
		return int64(bytes.Count(o.redis.Do("CLIENT", "LIST").([]byte), []byte("\n"))) - 1 // less the one that asks
	case strings.HasPrefix(o.source.name, "polls"):
		return o.arrivals.countFeeds()
	}
	return o.opened.Load()
}

// countBlocked returns the number of feeds that etcd shows as sink_blocked. To ask the node would cost it memory.
func (o *outage) countBlocked() int64 {
	blocked := map[string]bool{}
	for _, root := range []string{cluster.StatusRoot, control.ReportRoot} {
		response, err := o.fleet.Client.Get(o.t.Context(), o.fleet.Prefix+root, clientv3.WithPrefix())
		must(o.t, err)
		for _, record := range response.Kvs {
			if bytes.Contains(record.Value, []byte(control.StateSinkBlocked)) {
				blocked[strings.TrimPrefix(string(record.Key), o.fleet.Prefix+root)] = true
			}
		}
	}
	return int64(len(blocked))
}

// awaitStandstill waits until the node receives no message while the sink refuses 20 attempts. A feed shows
// sink_blocked from its first failure, and may go on to fill its buffer.
func (o *outage) awaitStandstill() {
	countReceived := o.readMetric(fmt.Sprintf(`drm_messages_received_total{kind=%q}`, o.source.resourceKind))
	for before, now := int64(-1), countReceived(); now != before; before, now = now, countReceived() {
		refused := o.refused.Load()
		o.await("the node retries the sink", 20, func() int64 { return o.refused.Load() - refused })
	}
}

// playHealthyFeed creates a feed whose sink at address works, and waits until it has delivered four messages. Redis gets
// each after the one before has arrived, because a channel may drop a burst even if its sink works.
func (o *outage) playHealthyFeed(name string, size int, address string) {
	l := load{feeds: 1, count: 4, size: size}
	o.putFeeds(name, l, "http://"+address+"/sink/")
	if o.mayDrop {
		o.await("the healthy feed "+name+" subscribes", 1, func() int64 {
			return int64(len(o.redis.Do("PUBSUB", "CHANNELS", name+"-*").([]any)))
		})
	}
	for seq := 1; seq <= l.count; seq++ {
		o.publish(name, l, seq)
		o.await("the healthy feed "+name+" delivers during the outage", seq, func() int64 {
			whole, inGaps := o.arrivals.countMessages(name, l)
			if inGaps > 0 {
				o.t.Fatalf("want the healthy feed %s to lose nothing, got a gap after %d messages", name, whole)
			}
			return whole
		})
	}
}
