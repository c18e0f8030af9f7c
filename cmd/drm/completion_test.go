package main

import (
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// Shell completion offers flag values and names from etcd, and connects with the same settings as commands do.
func TestCompletion(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	client := etcdtest.Client(t, etcd.Endpoints())
	for _, path := range []string{"resources/websocket/a", "resources/websocket/b", "resources/webhook/shop", "nodes/ams-1", "cordons/fra-1", "topics/orders/1"} {
		if _, err := client.Put(t.Context(), "/x/"+path, "{}"); err != nil {
			t.Fatal(err)
		}
	}
	env := []string{"ETCDCTL_ENDPOINTS=" + etcd.Endpoint, "DRM_PREFIX=/x/"}
	for typed, want := range map[string]string{
		"get |":                         "webhook/ websocket/",
		"pause websocket/|":             "websocket/a websocket/b",
		"pause websocket/a websocket/|": "websocket/b",
		"drain |":                       "ams-1 fra-1",
		"publish o|":                    "orders",
		"get --prefix /y/ |":            "",
		"get -o |":                      "table text json yaml",
		"get --state back|":             "backing_off",
		"validate --kind re|":           "redis",
		"schema webs|":                  "websocket",
	} {
		code, stdout, _ := callDRM(env, append([]string{"__complete"}, strings.Split(strings.TrimSuffix(typed, "|"), " ")...)...)
		found, _, _ := strings.Cut(stdout, ":")
		if got := strings.Join(strings.Fields(found), " "); code != exitOK || got != want {
			t.Errorf("drm %s completes %q; want %q", typed, got, want)
		}
	}
}
