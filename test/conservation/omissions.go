//go:build linux

package conservation

import (
	"cmp"
	"slices"
)

// findOmission returns why a pair is not played under a fault, or "" if it is played.
func findOmission(f *fault, p pair) string {
	switch {
	case p.source.isWebhook() != p.sink.receiver:
		return "a webhook has a receiver instead of a sink"
	case f.omit == nil:
		return ""
	}
	return f.omit(p)
}

func omitIf(omitted bool, reason string) string {
	if omitted {
		return reason
	}
	return ""
}

func omitUnbreakable(p pair) string { return p.sink.unbreakable }

func omitUnselective(p pair) string {
	return omitIf(p.sink.rejectedSize == 0, "Redis, plain NATS, files and pipes accept any single message")
}

func omitUnbuffered(p pair) string {
	return cmp.Or(p.sink.unbreakable, omitIf(!p.source.buffered, "drm reads the source only as fast as the sink accepts"))
}

func omitUnlessDropping(p pair) string {
	return omitIf(p.sink.name != "http" && p.sink.name != "http_batches", "only these sinks surely lack what they have not accepted")
}

func omitUnlessHTTP(p pair) string {
	return omitIf(!p.sink.isHTTP(), "only an HTTP server's speed can be set")
}

func omitUnlessHTTP2(p pair) string {
	return omitIf(p.sink.name != "receiver_http2", "only HTTP/2 sends further requests on a connection that has not responded")
}

func omitUnlessWebhook(p pair) string {
	return omitIf(!p.source.isWebhook(), "only webhooks have events in doubt")
}

func omitWebhooks(p pair) string {
	return omitIf(p.source.isWebhook(), "the source of a webhook is etcd, which restarts in etcd_away")
}

func omitUnlessWebSource(p pair) string {
	return omitIf(p.source.kind == "redis" || p.source.isWebhook(), "only the connections of the web server can be cut in silence")
}

// omitUnaware omits the sources whose reader can't know that they have lost messages.
func omitUnaware(p pair) string {
	return cmp.Or(omitWebhooks(p), omitIf(p.source.name == "redis_list", "a list has no position"),
		omitIf(p.source.expires, "a sparse cursor shows no jump"))
}

// omitUnlessSink returns a fault's omit for the named sinks.
func omitUnlessSink(reason string, names ...string) func(pair) string {
	return func(p pair) string { return omitIf(!slices.Contains(names, p.sink.name), reason) }
}

func omitUnlessStaying(p pair) string {
	return omitIf(p.sink.name != "file" || p.source.replays, "only the file fails on one node, and a source that replays moves anyway")
}

func omitUnlessSharingIDs(p pair) string {
	return omitIf(p.sink.name != "nats_named" || p.source.replays, "only JetStream deduplicates across names, and a position needs its own ids")
}
