//go:build e2e

package manifests

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/manual"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// readScript returns the script of deploy/kubernetes that the command below a heading of the manual runs, preceded by a
// line that sets that command's arguments.
func readScript(t *testing.T, heading string) string {
	t.Helper()
	command := strings.Fields(manual.ReadBlocks(t, "kubernetes.md", heading, 1)[0])
	if len(command) < 2 || command[0] != "sh" {
		t.Fatalf("%q has the command %q, want sh and a script", heading, command)
	}
	script, err := os.ReadFile("../../deploy/kubernetes/" + command[1])
	must(t, err)
	return "set -- " + strings.Join(command[2:], " ") + "\n" + string(script)
}

// The manual's script lets a member without data rejoin. The members are local processes, and a shell function stands
// in for kubectl: it runs the commands of "exec", and keeps a ConfigMap as a file.
func TestMemberIsReplaced(t *testing.T) {
	const kubectl = `kubectl() {
		case $1 in
		exec) shift 3; "$@" ;;
		get) test -e "$3" ;;
		create) echo "${4#--from-literal=}" >"$3" ;;
		esac
	}
	`
	shell, etcd := manual.NewShell(t), etcdtest.Processes(t, 3)
	healthy, lost := etcd.Members[0], etcd.Members[2]
	_, err := etcdtest.Client(t, etcd.Endpoints()).Put(t.Context(), "key", "kept")
	must(t, err)
	lost.Kill()

	script := readScript(t, "Replace a member of etcd")
	script = kubectl + strings.ReplaceAll(script, "$lost.etcd:2380", strings.TrimPrefix(lost.PeerURL, "http://"))
	healthy.WaitReady()
	var out []byte
	wait.UntilState(t, "etcd accepts a change of its members, 5 s after their start", func() (bool, string) {
		out, err = shell.NewCommand(script, "ETCDCTL_ENDPOINTS="+healthy.Endpoint).CombinedOutput()
		return !strings.Contains(string(out), "unhealthy cluster"), string(out)
	})
	if err != nil {
		t.Fatalf("the script failed with %v:\n%s", err, out)
	}

	container := podsOf(read(t, "../../deploy/kubernetes", "etcd.yaml"))["StatefulSet/etcd"].container
	source := get(named(list(container, "env"), "ETCD_INITIAL_CLUSTER_STATE"), "valueFrom.configMapKeyRef")
	if text(source, "optional") != "true" {
		t.Fatalf("want ETCD_INITIAL_CLUSTER_STATE from an optional ConfigMap, got %v", source)
	}
	state := shell.Run(fmt.Sprintf("sed -n s/^%s=//p %s", text(source, "key"), text(source, "name")))
	lost.StartEmpty("--initial-cluster-state=" + cmp.Or(strings.TrimSpace(state), "new")).WaitReady()
	found, err := etcdtest.Client(t, []string{lost.Endpoint}).Get(t.Context(), "key")
	if err != nil || len(found.Kvs) != 1 {
		t.Errorf("want the key from the new member, got %v, %v", found, err)
	}
}
