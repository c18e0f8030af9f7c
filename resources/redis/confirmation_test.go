package redis

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// A subscription that starts while the same channel is being unsubscribed becomes live on its own confirmation, not on
// its predecessor's.
func TestConfirmationOutOfDate(t *testing.T) {
	t.Parallel()
	c := topic{modePubsub, "c"}
	h := &feed{spec: &spec{}, out: pipeline.Open(t.Context(), kindenv.New(kindenv.Offline()), cluster.Claim{Report: func(cluster.Condition) {}}, pipeline.Config{})}
	after := &subscription{feed: h, topic: c}
	h.subs, h.subCounts[subPending] = []*subscription{after}, 1
	u := &hub{topics: map[topic][]*subscription{c: h.subs}, live: map[topic]bool{}}
	l := &hubConn{wake: make(chan struct{}, 1), unsubscribing: map[topic]int{}}
	for _, verb := range []int{verbSubscribe, verbUnsubscribe, verbSubscribe} {
		l.enqueue(command{verb: verb, topic: c})
	}
	l.awaited, l.queue = l.queue, nil
	for i, kind := range []string{"subscribe", "unsubscribe", "subscribe"} {
		if err := u.handleReply(l, push{kind: kind, channel: "c"}); err != nil {
			t.Fatal(err)
		}
		if (after.state == subLive) != (i == 2) {
			t.Errorf("after answer %d it is live: %v", i+1, after.state == subLive)
		}
	}
}

// The gap precedes all messages, including one that arrives on the first channel before the second is confirmed.
func TestMessageBetweenConfirmations(t *testing.T) {
	t.Parallel()
	answers := map[string]string{"PING": pong}
	for _, c := range []string{"a", "b"} {
		answers["SUBSCRIBE "+c] = strings.NewReplacer("\nc\r", "\n"+c+"\r").Replace(confirmed + "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$4\r\nnews\r\n")
	}
	n := newNode(t, nil)
	h := n.hold("x", `{"url": "redis://`+startFakeServer(t, answers)+`", "channels": ["a", "b"]}`,
		func(ctx context.Context, c *cluster.Claim) context.Context {
			c.Change = cluster.ChangeHandOff
			return ctx
		})
	for i := range 2 {
		h.expectGap("moved here")
		if e := h.nextEvent(); fmt.Sprint(e["data"]) != "news" {
			t.Errorf("message %d is %v", i, e)
		}
	}
}

// After an edit, a shared connection may still have messages for the previous run's subscription. They must not precede
// the gap, because the messages before them may have been read while the channel had no subscriber.
func TestMessageBeforeConfirmation(t *testing.T) {
	t.Parallel()
	const message = "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$3\r\n"
	server := startFakeServer(t, map[string]string{"PING": pong, "SUBSCRIBE c": message + "old\r\n" + confirmed + message + "new\r\n"})
	h := newNode(t, nil).hold("x", `{"url": "redis://`+server+`", "channels": ["c"]}`, func(ctx context.Context, c *cluster.Claim) context.Context {
		c.Change = cluster.ChangeHandOff
		return ctx
	})
	h.expectGap("moved here")
	h.expectData("new")
}
