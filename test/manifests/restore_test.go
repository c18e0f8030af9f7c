//go:build e2e

package manifests

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/manual"
)

// mountPath matches the start of a path in a volume of the backup and restore pods.
var mountPath = regexp.MustCompile(`([\s='"])/(backup|snapshot|data)\b`)

// scriptOf returns a script that runs the containers of a pod in order.
func scriptOf(spec any) (script string) {
	for _, container := range slices.Concat(list(spec, "initContainers"), list(spec, "containers")) {
		for _, variable := range list(container, "env") {
			script += text(variable, "name") + "=" + text(variable, "value") + " "
		}
		for _, word := range list(container, "command") {
			script += "'" + strings.ReplaceAll(word.(string), "'", `'\''`) + "' "
		}
		script += "\n"
	}
	return script
}

// findExec returns the command that "kubectl exec" runs in a script, with its redirection.
func findExec(t *testing.T, script string) string {
	t.Helper()
	found := regexp.MustCompile(`kubectl exec .*? -- (.*)`).FindStringSubmatch(script)
	if found == nil {
		t.Fatalf("found no kubectl exec in:\n%s", script)
	}
	return found[1] + "\n"
}

// The commands of the backup job, the download, the upload and the restore pods bring a key into three new members.
// They run as local processes, with directories for volumes and loopback addresses for the members' names.
func TestBackupIsRestored(t *testing.T) {
	long.SkipUnlessLong(t)
	const dir = "../../deploy/kubernetes"
	shell, old, hosts := manual.NewShell(t), etcdtest.Start(t), etcdtest.LocalHosts(t, 3)
	names := []string{"etcd-0.etcd:2379", old.Endpoint}
	for i, host := range hosts {
		names = append(names, fmt.Sprintf("etcd-%d.etcd:2380", i), host.PeerAddress)
	}
	run := func(root, script string) {
		t.Helper()
		script = mountPath.ReplaceAllString(strings.NewReplacer(names...).Replace(script), "${1}"+root+"/${2}")
		shell.Run(fmt.Sprintf("mkdir -p %[1]s/backup %[1]s/snapshot %[1]s/data\n%s", root, script))
	}
	saved, err := etcdtest.Client(t, old.Endpoints()).Put(t.Context(), "key", "saved")
	must(t, err)

	volume, job := t.TempDir(), podsOf(read(t, dir, "backup.yaml"))["CronJob/etcd-backup"]
	download := manual.ReadBlocks(t, "kubernetes.md", "Back up etcd", 1)[0]
	run(volume, "for day in $(seq 10 39); do touch /backup/2000-01-$day.db; done\n"+scriptOf(job.spec)+findExec(t, download))
	if kept, _ := os.ReadDir(filepath.Join(volume, "backup")); len(kept) != 24 {
		t.Errorf("%d snapshots are kept, want 24", len(kept))
	}

	restore := scriptOf(get(read(t, dir, "restore/member.yaml")["Pod/restore-MEMBER"], "spec"))
	etcd := podsOf(read(t, dir, "etcd.yaml"))["StatefulSet/etcd"]
	if want := "'--initial-cluster=" + etcd.env("ETCD_INITIAL_CLUSTER") + "'"; !strings.Contains(restore, want) {
		t.Errorf("the restore lacks %s:\n%s", want, restore)
	}
	for i := range hosts {
		root := t.TempDir()
		script := findExec(t, readScript(t, "Restore etcd")) + strings.NewReplacer("MEMBER", fmt.Sprint("etcd-", i), "TOKEN", "t").Replace(restore)
		if i > 0 { // the first member has a new volume
			script = "mkdir -p /data/etcd/member /data/restored/member\n" + script
		}
		run(root, script)
		hosts[i].Prepare = func(cmd *exec.Cmd) { cmd.Args = append(cmd.Args, "--data-dir="+root+etcd.env("ETCD_DATA_DIR")) }
	}
	found, err := etcdtest.Client(t, etcdtest.ProcessesOn(t, hosts).Endpoints()).Get(t.Context(), "key")
	must(t, err)
	if len(found.Kvs) != 1 || found.Header.Revision < saved.Header.Revision+1e9 {
		t.Errorf("want the key, and a revision a billion above %d; got %v", saved.Header.Revision, found)
	}
}
