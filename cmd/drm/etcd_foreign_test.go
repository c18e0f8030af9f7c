package main

import (
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

func TestCommandsWithEndpointsOfDifferentClusters(t *testing.T) {
	t.Parallel()
	own, foreign := etcdtest.Start(t).Endpoint, etcdtest.Start(t).Endpoint
	alias := strings.TrimPrefix(own, "http://")
	// The refused endpoint makes the vote wait for both others, however busy the machine is.
	tie, majority := strings.Join([]string{own, foreign, "127.0.0.1:1"}, ","), strings.Join([]string{own, foreign, alias}, ",")
	for _, c := range []struct {
		command, endpoints string
		code               int
		wantText           string
	}{
		{"nodes", majority, exitOK, ""},
		{"doctor", majority, 2, foreign + " has the cluster ID"},
		{"bench", majority, exitUnreachable, foreign + " has the cluster ID"},
		{"nodes", tie, exitUnreachable, "none has a majority"},
		{"doctor", tie, 2, "drm CRITICAL - cluster: the endpoints belong to different etcd clusters"},
	} {
		code, stdout, stderr := callDRM([]string{"ETCDCTL_DIAL_TIMEOUT=1m", "ETCDCTL_COMMAND_TIMEOUT=1m"}, c.command, "--endpoints", c.endpoints)
		if code != c.code || !strings.Contains(stdout+stderr, c.wantText) {
			t.Errorf("drm %s at %s: code %d, want %d and %q; it said %s%s", c.command, c.endpoints, code, c.code, c.wantText, stdout, stderr)
		}
	}
}
