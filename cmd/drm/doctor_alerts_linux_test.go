package main

import (
	"crypto/tls"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/diagnose"
	"github.com/drm-cluster/drm/test/certtest"
	"github.com/drm-cluster/drm/test/fleet"
)

func (s *site) startNode(id string, flags ...string) *fleet.Node {
	s.t.Helper()
	n, err := s.Start(s.ctx, id, flags...)
	if err != nil {
		s.t.Fatal(err)
	}
	return n
}

// checkCrashes returns doctor's finding about crashes, as soon as a node serves its history.
func (s *site) checkCrashes() diagnose.Finding {
	for {
		if _, of := examined(s.t, s.env); of("crashes").State != diagnose.Unknown || s.ctx.Err() != nil {
			return of("crashes")
		}
	}
}

func TestDoctorFindsCrashLoops(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	crash := func(n *fleet.Node) { n.Worker.Kill(); n.Code() }
	if _, err := s.startNode("a").Leave(s.ctx); err != nil { // an orderly restart is no crash
		t.Fatal(err)
	}
	crash(s.startNode("a"))
	crash(s.startNode("a"))
	a := s.startNode("a")
	expect(t, s.checkCrashes(), diagnose.OK, "")
	crash(a)
	a = s.startNode("a")
	expect(t, s.checkCrashes(), diagnose.Warning, "node a is in a crash loop: 3 crashes in 20 minutes; last cause: its worker was ended by a signal")

	// Node a witnesses the crashes of a node that stays down. Its name sorts first, and so does its finding.
	for range 3 {
		crash(s.startNode("0"))
	}
	for crashes := 0.0; crashes != 3; {
		figures, err := a.Metrics(s.ctx)
		if err != nil {
			t.Fatalf("after %v crashes: %v", crashes, err)
		}
		crashes = figures[`drm_cluster_recent_crashes{crashed_node="0"}`]
	}
	expect(t, s.checkCrashes(), diagnose.Warning, "node 0 is in a crash loop: 3 crashes")
}

func TestDoctorAndMetricsFindExpiringCertificates(t *testing.T) {
	t.Parallel()
	ca := certtest.New(t, t.TempDir())
	soon, late := time.Now().Add(48*time.Hour), time.Now().Add(90*24*time.Hour)
	ca.Leaf("etcd")
	ca.LeafUntil("node", soon)
	ca.LeafUntil("doctor", late)
	s := newSite(t)
	flags := []string{"--endpoints=" + terminateTLS(t, s.etcd.Endpoints()[0], ca.Server("etcd")), "--cacert=" + ca.Cert("ca")}
	as := func(name string) []string {
		return append([]string{"--cert=" + ca.Cert(name), "--key=" + ca.Key(name)}, flags...)
	}
	n := s.startNode("a", as("node")...)
	defer n.Lose() // the forwarder waits for its connections
	wantMetric := func(want time.Time) {
		t.Helper()
		figures, err := n.Metrics(s.ctx)
		if got := figures["drm_etcd_client_certificate_expiry_timestamp_seconds"]; err != nil || int64(got) != want.Unix() {
			t.Errorf("the certificate expires at %.0f (%v), want %d", got, err, want.Unix())
		}
	}
	wantFinding := func(state diagnose.Health, says string) {
		t.Helper()
		_, of := examined(t, s.env, as("doctor")...)
		expect(t, of("certificate"), state, says)
	}
	wantMetric(soon)
	wantFinding(diagnose.Warning, "the etcd client certificate of node a expires on")
	ca.LeafUntil("node", late)
	wantMetric(late)
	wantFinding(diagnose.OK, "is valid until")
	ca.LeafUntil("doctor", soon)
	wantFinding(diagnose.Warning, "the etcd client certificate of this command expires on")
	ca.LeafUntil("doctor", time.Now().Add(-time.Hour))
	_, of := examined(t, []string{"ETCDCTL_COMMAND_TIMEOUT=200ms"}, as("doctor")...)
	expect(t, of("certificate"), diagnose.Critical, "expired on")
}

// terminateTLS returns an https endpoint that forwards connections to a plain one.
func terminateTLS(t *testing.T, endpoint string, config *tls.Config) string {
	t.Helper()
	config.NextProtos = []string{"h2"}
	listener, err := tls.Listen("tcp", "127.0.0.1:0", config)
	if err != nil {
		t.Fatal(err)
	}
	forwardConnections(t, listener, endpoint, 0)
	return "https://" + listener.Addr().String()
}
