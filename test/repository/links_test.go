package repository

import (
	"os/exec"
	"strings"
	"testing"
)

// A program that imports only the library links neither etcd's server, nor the CLI, nor the built-in kinds' clients.
func TestLinks(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", ".").Output()
	if err != nil {
		t.Fatal(err)
	}
	packages := strings.Fields(string(out))
	if len(packages) < 50 {
		t.Fatalf("only %d packages: %s", len(packages), out)
	}
	for _, p := range packages {
		for _, heavy := range []string{
			"go.etcd.io/etcd/server", "go.etcd.io/raft", "github.com/spf13/", "github.com/nats-io/", "github.com/gomodule/redigo",
			"github.com/expr-lang/", "github.com/gorilla/websocket", "github.com/drm-cluster/drm/resources",
		} {
			if strings.HasPrefix(p, heavy) {
				t.Errorf("package drm links %s", p)
			}
		}
	}
}
