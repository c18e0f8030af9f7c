//go:build linux && e2e

package ageing

import (
	"fmt"
	"maps"
	"net/http"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/provider"
)

// fate is what happens to a webhook.
type fate string

const (
	healthy   fate = "healthy"
	slow      fate = "slow"      // healthy, with slowLatency
	rejecting fate = "rejecting" // its events become dead letters
	failing   fate = "failing"
	gone      fate = "gone" // it is disabled
	paused    fate = "paused"
)

const slowLatency = 100 * time.Millisecond

// refusals has the response of each receiver that accepts nothing.
var refusals = map[fate]int{rejecting: http.StatusBadRequest, failing: http.StatusServiceUnavailable, gone: http.StatusGone}

// idForms are the formats of the publishers' ids. All customers use the same ids.
var idForms = []string{"order-%d", "acme/%d", "evt_%d", "evt_%025d", "Bestellung Nr. %d für Zoë", strings.Repeat("x", 60) + "%04d"}

// customer owns some resources, and uses one interface.
type customer struct {
	*stage
	client    client
	name      string
	resources []cluster.Key
}

func (c *customer) addResource(kind, id string, spec provider.Spec) {
	k := cluster.Key{Kind: kind, ID: id}
	must(c.t, c.client.putSpec(k, c.encodeJSON(spec)))
	c.resources = append(c.resources, k)
}

// addWebhook adds a webhook for a topic or glob. If more has a source, topic is a subject of that source.
func (c *customer) addWebhook(name string, f fate, topic string, more provider.Spec) {
	id := c.name + "-" + name
	spec := provider.Spec{
		"url": fmt.Sprintf("%s/%s/%s", c.receiver.URL, f, id), "paused": f == paused, "timeout": "5m", "connect_timeout": "5m",
		"retry": provider.Spec{"on_status": []string{"5xx"}}, "notify": provider.Spec{"topic": provider.NoticeTopic},
	}
	if maps.Copy(spec, more); spec["source"] == nil {
		spec["topics"] = []string{topic}
	}
	c.webhooks[id] = &webhook{isHealthy: f == healthy || f == slow, topic: topic}
	c.addResource("webhook", id, spec)
}

// addAllKinds adds a webhook of each fate, one with a glob, one for JetStream, and feeds that publish their messages.
func (c *customer) addAllKinds() {
	for _, f := range []fate{healthy, rejecting, failing, gone, paused} {
		c.addWebhook(string(f), f, "customers."+c.name+".orders", nil)
	}
	c.addWebhook("glob", healthy, "customers."+c.name+".*", nil)
	c.addWebhook("nats", healthy, "orders."+c.name, provider.Spec{"start": "oldest", "source": provider.Spec{
		"type": "jetstream", "url": c.natsURL, "stream": streamName, "subjects": []string{"orders." + c.name},
	}})
	addFeed := func(kind, id string, spec, more provider.Spec) {
		maps.Copy(spec, more)
		spec["sink"] = provider.Spec{"type": "event", "topic": "feeds." + id}
		c.addResource(kind, id, spec)
	}
	site, ws, sse, poll := c.provider.Site, c.name+"-ws", c.name+"-sse", c.name+"-poll"
	addFeed("websocket", ws, site.NewWebsocket(ws, 1), nil)
	addFeed("http_poll", sse, site.NewAccount(sse, "http", "/sse/"+sse, 1), provider.Spec{"stream": "sse"})
	addFeed("http_poll", poll, site.NewAccount(poll, "http", "/poll/"+poll, 1), provider.Spec{"interval": "1s"})
	addFeed("redis", c.name+"-redis", provider.Spec{
		"url": c.redis.URL(), "mode": "stream", "stream": provider.Spec{"key": streamName, "start": "0"},
	}, nil)
}

// awaitFeeds waits until each feed has published a message.
func (c *customer) awaitFeeds() {
	for _, k := range c.resources {
		if k.Kind != "webhook" {
			c.awaitKey("topics/feeds." + k.ID + "/")
		}
	}
}

// publishAllForms publishes an event with each form of the id n to two topics and to NATS, and repeats some of them.
func (c *customer) publishAllForms(n int) {
	orders := "customers." + c.name + ".orders"
	c.publishNew(orders, "")
	var repeated []event
	for _, form := range idForms {
		id := fmt.Sprintf(form, n)
		repeated = append(repeated, c.publishNew(orders, id))
		c.publishNew("customers."+c.name+".invoices", id)

		e := c.newEvent("orders."+c.name, id)
		_, err := c.jetStream.Publish(c.t.Context(), e.topic, []byte(c.encodeJSON(newCloudEvent(e))))
		must(c.t, err)
		c.recordAccepted(e)
	}
	c.judgeDuplicates(repeated...)
}

// publishNew publishes a new event, which must be accepted.
func (c *customer) publishNew(topic, id string) event {
	e := c.newEvent(topic, id)
	_, err := c.client.publishEvent(e)
	must(c.t, err)
	c.recordAccepted(e)
	return e
}

func (c *customer) removeResources() {
	for _, k := range c.resources {
		must(c.t, c.client.removeSpec(k))
		delete(c.webhooks, k.ID)
	}
}
