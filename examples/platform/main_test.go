package main

import (
	"testing"

	"github.com/drm-cluster/drm/drmtest"
	"github.com/drm-cluster/drm/kinds"
)

// This test needs no etcd. TestPlatform, in the parent directory, kills a copy of the whole program on a real one.
func TestRepeatedMessageIsPublishedOnce(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		message := kinds.Message{Source: "drm/websocket/acme", ID: "1", Data: []byte(`{"tick":1}`)}
		for _, id := range []string{"a", "b"} {
			node := c.Start(id, nil)
			if err := (platform{node.Node}).publishMessage(t.Context(), message); err != nil {
				t.Fatal(err)
			}
			node.Kill()
		}
		if got := c.Events("accounts.acme"); len(got) != 1 || string(got[0].Data) != `{"tick":1}` {
			t.Errorf("published %+v, want the message once", got)
		}
	})
}
