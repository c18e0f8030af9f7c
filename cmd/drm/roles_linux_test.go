package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

var grantCommand = regexp.MustCompile(`etcdctl role grant-permission (\S+) (\w+) --prefix (\S+)`)

// authEtcd is an etcd with authentication. Each role has one user of the same name.
type authEtcd struct {
	t        *testing.T
	endpoint string
	root     *clientv3.Client
}

func newAuthEtcd(t *testing.T) *authEtcd {
	t.Helper()
	server := etcdtest.Start(t, "--bcrypt-cost=4")
	e := &authEtcd{t, server.Endpoint, etcdtest.Client(t, server.Endpoints())}
	e.addRole("root")
	e.must(e.root.AuthEnable(t.Context()))
	e.root = etcdtest.Client(t, server.Endpoints(), func(c *clientv3.Config) { c.Username, c.Password = "root", "pass" })
	return e
}

func (e *authEtcd) must(_ any, err error) {
	e.t.Helper()
	if err != nil {
		e.t.Fatal(err)
	}
}

// addRole creates a role with permissions such as "read /drm/".
func (e *authEtcd) addRole(name string, permissions ...string) {
	e.must(e.root.RoleAdd(e.t.Context(), name))
	e.must(e.root.UserAdd(e.t.Context(), name, "pass"))
	e.must(e.root.UserGrantRole(e.t.Context(), name, name))
	for _, p := range permissions {
		mode, prefix, _ := strings.Cut(p, " ")
		e.grant(name, mode, prefix)
	}
}

func (e *authEtcd) grant(role, mode, prefix string) {
	permission, err := clientv3.StrToPermissionType(mode)
	e.must(nil, err)
	e.must(e.root.RoleGrantPermission(e.t.Context(), role, prefix, clientv3.GetPrefixRangeEnd(prefix), permission))
}

func (e *authEtcd) as(role string) *testCLI {
	env := append(etcdEnv(e.endpoint), "ETCDCTL_USER="+role+":pass", "EDITOR=sed -i s/old/new/", "PATH=/usr/bin:/bin")
	return &testCLI{t: e.t, etcd: e.root, env: env}
}

// await waits until a key below a prefix has been written.
func (e *authEtcd) await(prefix string) {
	e.must(nil, new(<-e.root.Watch(e.t.Context(), prefix, clientv3.WithPrefix(), clientv3.WithRev(1))).Err())
}

// Each role of the manual can run the commands that docs/reference/etcd.md lists for it.
func TestRolesOfTheManual(t *testing.T) {
	t.Parallel()
	e := newAuthEtcd(t)
	var manual []byte
	for _, page := range []string{"security.md", "reference/etcd.md"} {
		text, err := os.ReadFile("../../docs/" + page)
		e.must(nil, err)
		manual = append(manual, text...)
	}
	roles := regexp.MustCompile(`(?m)^etcdctl role add (\S+)`).FindAllStringSubmatch(string(manual), -1)
	for _, role := range roles {
		e.addRole(role[1])
	}
	for _, g := range regexp.MustCompile("(?m)^"+grantCommand.String()).FindAllStringSubmatch(string(manual), -1) {
		e.grant(g[1], g[2], g[3])
	}
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Drm-Test") == "" {
			w.WriteHeader(http.StatusBadRequest)
		}
	}))
	t.Cleanup(receiver.Close)
	node := e.as("drm")
	startProcess(t, newDRMCmd(node.env, "run", "--node=a", "--listen=127.0.0.1:0", "--egress-allow-loopback", "--ttl=60s"))
	node.put("resources/custom/kept", "{}")
	node.put("resources/webhook/shop", `{"url":"`+receiver.URL+`","topics":["orders"]}`)
	e.await("/drm/state/webhook/shop/")
	node.expectRun("", exitOK, "", "publish", "orders", "--data=1", "--id=rejected")
	e.await("/drm/state/webhook/shop/waiting/")
	node.put("schedules/backup", `{"expression":"@every 240000h","due":"2024-10-04T00:00:00Z"}`)
	node.put("schedules-processes/backup/1", `{"node":"a","expression":"@every 240000h"}`)
	arguments := map[string]string{
		"trigger":  "schedule/backup",
		"describe": "webhook/shop", "explain": "webhook/shop", "deliveries": "webhook/shop", "rebalance": "--dry-run", "events": "orders",
		"apply": "--prune -f " + writeTree(t, map[string]string{"websocket/a.json": `{"url":"ws://127.0.0.1:1/","paused":true}`}),
		"put":   `custom/a {"v":"old"}`, "edit": "custom/a", "remove": "custom/a", "pause": "custom/kept", "resume": "custom/kept",
		"retry": "webhook/shop", "test": "webhook/shop", "replay": "webhook/shop --since=1h", "drop": "webhook/shop --all-waiting",
		"restart": "webhook/shop", "cordon": "a", "drain": "a --force --wait=false", "uncordon": "a", "publish": "orders --data=2 --id=o-2",
	}
	commandsOf := func(role string) string {
		return regexp.MustCompile("(?m)^\\| `" + role + "` \\|(.*)").FindStringSubmatch(string(manual))[1]
	}
	for _, role := range roles {
		commands := strings.ReplaceAll(commandsOf(role[1]), "the viewer's", commandsOf("drm-viewer"))
		for _, c := range regexp.MustCompile("`(\\w+)`").FindAllStringSubmatch(commands, -1) {
			if c[1] == "run" {
				continue // started above
			}
			code, stdout, stderr := callDRM(e.as(role[1]).env, strings.Fields(c[1]+" "+arguments[c[1]])...)
			// The doctor's exit code is about the cluster's health.
			if code != exitOK && c[1] != "doctor" || strings.Contains(stdout+stderr, "denied") {
				t.Errorf("%s: drm %s: code %d\n%s%s", role[1], c[1], code, stdout, stderr)
			}
		}
	}
}

// An error names the smallest missing permission, and its etcdctl command makes the request succeed.
func TestMissingPermissionIsNamed(t *testing.T) {
	t.Parallel()
	e := newAuthEtcd(t)
	for i, c := range []struct{ has, command, lacks, grant string }{
		{"read /other/", "get", "read permission on /drm/;", "read"},
		{"read /other/", "events orders", "read permission on /drm/topics/orders/;", "read"},
		{"read /other/", "put custom/a {}", "write permission on /drm/resources/custom/;", "write"},
		{"read /drm/", "pause custom/a", "write permission on /drm/resources/custom/;", "readwrite"},
		{"write /drm/", "resume custom/a", "read permission on /drm/resources/custom/;", "readwrite"},
		{"read /drm/", "cordon a --force", "write permission on /drm/cordons/;", "readwrite"},
		{"readwrite /drm/topics/a/", "publish b --data=1", "readwrite permission on /drm/topics/b/;", "readwrite"},
		{"read /drm/topics/b/", "publish b --data=1", "write permission on /drm/topics/b/;", "readwrite"},
	} {
		role := fmt.Sprint("role", i)
		e.addRole(role, c.has)
		output := e.as(role).expectRun("", exitConfig, "lacks "+c.lacks, strings.Fields(c.command)...)
		g := grantCommand.FindStringSubmatch(output)
		if g == nil || g[2] != c.grant || !strings.HasSuffix(c.lacks, " "+g[3]+";") {
			t.Fatalf("%s: want a grant of %s: %s", c.command, c.grant, output)
		}
		e.grant(role, g[2], g[3])
		e.as(role).expectRun("", exitOK, "", strings.Fields(c.command)...)
	}
}

// etcd denies a put on a lease that has a key which the user may not write, and publishers share leases.
func TestRestrictedPublishers(t *testing.T) {
	t.Parallel()
	e := newAuthEtcd(t)
	e.as("root").expectRun("", exitOK, "", "publish", "other", "--data=1")
	leases := func() []clientv3.LeaseStatus {
		answer, err := e.root.Leases(t.Context())
		e.must(nil, err)
		return answer.Leases
	}
	occupyLeases := func() {
		for _, l := range leases() {
			e.must(e.root.Put(t.Context(), fmt.Sprint("/foreign/", l.ID), "", clientv3.WithLease(l.ID)))
		}
	}
	const shared = 16
	for i, first := int64(1), int64(leases()[0].ID); i < shared; i++ {
		e.must(clientv3.RetryLeaseClient(e.root).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: first ^ i, TTL: 3600}))
	}
	occupyLeases()
	roles := [][]string{
		{"readwrite /drm/topics/"},
		{"readwrite /drm/topics/orders/"},
		{"readwrite /drm/topics/", "read /drm/"},
		{"readwrite /drm/topics/", "readwrite /drm/taken/"},
	}
	for i, permissions := range roles {
		role := fmt.Sprint("role", i)
		e.addRole(role, permissions...)
		e.as(role).expectRun("1\n2\n", exitOK, "", "publish", "orders")
		e.as(role).expectRun("", exitOK, "", "publish", "orders", "--data=1", "--id", role)
		e.as(role).expectRun("", exitOK, "already published", "publish", "orders", "--data=1", "--id", role)
	}
	e.as("root").expectValue("taken/role3", "orders")
	// Leases of the next hour, if that has begun, have other high bits.
	all := leases()
	if sameHour := !slices.ContainsFunc(all, func(l clientv3.LeaseStatus) bool { return l.ID>>16 != all[0].ID>>16 }); sameHour && len(all) != shared+1 {
		t.Errorf("%d leases; want the shared ones and one for the topic", len(all))
	}
	occupyLeases()
	e.as("role0").expectRun("", exitOK, "", "publish", "orders", "--data=1")
}
