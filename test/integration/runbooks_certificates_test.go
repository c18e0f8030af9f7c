//go:build linux && e2e

package integration

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/ports"
)

// certificateSituations replace etcd's CA: first without a restart of etcd, and then as the runbook says.
var certificateSituations = []situation{
	{
		section: "DrmEtcdConnectionsRefused",
		cause: func(s *site) {
			s.trustCAs(s.tls.oldCA, s.tls.newCA)
			s.installCertificates(s.tls.newCA)
			s.reloadNodes()
		},
		steps: []step{{
			command: "drm doctor", code: 2,
			want: `(?s)^drm CRITICAL - certificate.*etcd rejects the client certificate.*only at its start.*DrmEtcdConnectionsRefused`,
		}},
		after: func(s *site) {
			s.awaitLog("a certificate prevents new connections to etcd")
			s.awaitQuery("count(drm_etcd_endpoint_up == 0) == 6", time.Now())
			s.expectNoChurn(s.causedAt)
			s.expectNewResourcesHeld(4, 6)
			s.installCertificates(s.tls.oldCA)
			s.awaitEndpointsUp()
		},
	},
	{
		section: "DrmCertificateExpiring",
		cause: func(s *site) {
			s.awaitBalance(2, 6)
			s.trustCAs(s.tls.oldCA, certtest.NewUntil(s.t, s.t.TempDir(), time.Now().AddDate(0, 0, 7))) // oldCA can't age
		},
		steps: []step{
			{command: "drm doctor", code: 1, want: `(?s)a CA for etcd of node n1, n2 expires on .*etcd must restart`},
			{command: "etcdctl endpoint status -w table", want: `IS LEADER(?s:.*) true `},
		},
		after: func(s *site) {
			began := time.Now()
			s.trustCAs(s.tls.oldCA, s.tls.newCA)
			s.restartMembers()
			s.installCertificates(s.tls.newCA)
			s.trustCAs(s.tls.newCA)
			s.restartMembers()
			s.awaitQuery("min(drm_certificate_expiry_timestamp_seconds) - time() > 14 * 86400", time.Now())
			s.expectShell(onCallRole, "drm doctor", 0, `^drm OK`)
			s.expectNoChurn(began)
			s.expectNewResourcesHeld(6, 8)
		},
	},
}

// siteTLS are the ports and files with which the nodes and commands of a site reach etcd.
type siteTLS struct {
	endpoints    []string
	dir          string // has the files in use: ca.crt, and NAME.crt and NAME.key for each of certificateNames
	oldCA, newCA *certtest.Authority
}

// certificateNames are the common names of a site's certificates: that of the members, and etcd's users.
var certificateNames = []string{"etcd", "drm", "root", onCallRole}

func (t *siteTLS) locate(file string) string { return filepath.Join(t.dir, file) }

// formatEnv returns the variables with which drm and etcdctl log in by the certificate of user.
func (t *siteTLS) formatEnv(user string) []string {
	return []string{
		"ETCDCTL_ENDPOINTS=" + strings.Join(t.endpoints, ","), "ETCDCTL_CACERT=" + t.locate("ca.crt"),
		"ETCDCTL_CERT=" + t.locate(user+".crt"), "ETCDCTL_KEY=" + t.locate(user+".key"),
	}
}

// requireCertificates gives each member a port with TLS, at which later nodes and commands log in with certificates
// from siteTLS.oldCA. The test's own clients keep the plain ports.
func (s *site) requireCertificates() {
	s.tls = &siteTLS{dir: s.t.TempDir(), oldCA: certtest.New(s.t, s.t.TempDir()), newCA: certtest.New(s.t, s.t.TempDir())}
	s.trustCAs(s.tls.oldCA)
	s.installCertificates(s.tls.oldCA)
	for _, m := range s.etcd.Members {
		secure := "https://" + ports.Take(s.t, "127.0.0.1")
		s.tls.endpoints = append(s.tls.endpoints, secure)
		m.Reconfigure("--listen-client-urls="+m.Endpoint+","+secure, "--client-cert-auth", "--trusted-ca-file="+s.tls.locate("ca.crt"),
			"--cert-file="+s.tls.locate("etcd.crt"), "--key-file="+s.tls.locate("etcd.key"))
	}
	s.Endpoints = s.tls.endpoints
	s.Flags = append(slices.DeleteFunc(s.Flags, func(flag string) bool { return strings.HasPrefix(flag, "--user=") }),
		"--cacert="+s.tls.locate("ca.crt"), "--cert="+s.tls.locate("drm.crt"), "--key="+s.tls.locate("drm.key"))
}

// trustCAs replaces the CA file of the members, nodes and commands.
func (s *site) trustCAs(cas ...*certtest.Authority) {
	var sources []string
	for _, ca := range cas {
		sources = append(sources, ca.Cert("ca"))
	}
	s.installFile("ca.crt", sources...)
}

// installCertificates replaces all certificates and keys with new ones from ca.
func (s *site) installCertificates(ca *certtest.Authority) {
	for _, name := range certificateNames {
		ca.LeafUntil(name, time.Now().AddDate(0, 6, 0))
		s.installFile(name+".crt", ca.Cert(name))
		s.installFile(name+".key", ca.Key(name))
	}
}

// installFile atomically replaces a file of siteTLS.dir with the concatenation of sources.
func (s *site) installFile(name string, sources ...string) {
	var all []byte
	for _, source := range sources {
		text, err := os.ReadFile(source)
		s.must(err)
		all = append(all, text...)
	}
	s.must(os.WriteFile(s.tls.locate("next"), all, 0o600))
	s.must(os.Rename(s.tls.locate("next"), s.tls.locate(name)))
}

// reloadNodes makes the nodes test their certificates now, instead of within a minute.
func (s *site) reloadNodes() {
	for _, n := range s.Nodes() {
		n.Supervisor.Signal(syscall.SIGHUP)
	}
}

// awaitEndpointsUp waits until both nodes report that all three members work.
func (s *site) awaitEndpointsUp() {
	s.awaitQuery("count(drm_etcd_endpoint_up == 1) == 6", time.Now())
}

// restartMembers restarts etcd's members one at a time and the leader last, with the checks of the runbook.
func (s *site) restartMembers() {
	report, _ := s.runShell(onCallRole, "etcdctl endpoint status") // has a line for each member, in their order
	leader := slices.IndexFunc(strings.Split(report, "\n"), func(line string) bool { return strings.Contains(line, ", true, false, ") })
	for i := range s.etcd.Members {
		s.expectShell(onCallRole, "etcdctl endpoint status -w table", 0, "")
		s.etcd.Members[(leader+1+i)%len(s.etcd.Members)].Reconfigure()
		s.awaitEndpointsUp()
	}
}
