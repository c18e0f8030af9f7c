package kinds_test

import (
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
	"github.com/drm-cluster/drm/kinds"
)

func TestKindsThatNeedEtcdSaySoInMemory(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		node := c.Start("a", func(n *drm.Node) { kinds.Add(n, kinds.Options{}) })
		for kind, spec := range map[string]string{"webhook": `{"url": "http://127.0.0.1:1/", "topics": ["orders"]}`, "trim": `{}`} {
			if err := node.Put(t.Context(), kind, "topics", `{"unknown": 1}`); err == nil {
				t.Errorf("an invalid %s was stored, want an error", kind)
			}
			c.Put(kind, "topics", spec)
			time.Sleep(time.Minute)
			if got, err := node.Get(t.Context(), kind, "topics"); got.Phase != "troubled" || !strings.Contains(got.Reason, "needs etcd") {
				t.Errorf("the %s is %s: %q, %v; want it to say that it needs etcd", kind, got.Phase, got.Reason, err)
			}
		}
	})
}
