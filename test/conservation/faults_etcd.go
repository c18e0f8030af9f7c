//go:build linux

package conservation

import pb "go.etcd.io/etcd/api/v3/etcdserverpb"

// fillEtcd raises the alarm with which a full etcd rejects writes.
func fillEtcd(s *stage) {
	s.sendDuring(func() { s.etcd.SetAlarm(s.t, pb.AlarmRequest_ACTIVATE, pb.AlarmType_NOSPACE) })
	s.sendPaced(outageMessages)
	s.awaitStatus("an error of the event sink", func(f *feed, got status) bool {
		return f.sink.name != "event" || got.LastError != ""
	})
	s.sendDuring(func() { s.etcd.SetAlarm(s.t, pb.AlarmRequest_DEACTIVATE, pb.AlarmType_NOSPACE) })
}

// stopEtcd keeps etcd away until the node has stopped its resources, and for an outage after that.
func stopEtcd(s *stage) {
	s.sendDuring(s.etcd.Stop)
	sent := 0
	stopped := await(func() bool {
		if sent++; sent <= transitionMessages {
			s.sendPaced(1)
		}
		var cluster struct{ Stale struct{ Stopped bool } }
		must(s.t, s.node.Get(s.t.Context(), "/v1/cluster", &cluster))
		return cluster.Stale.Stopped
	})
	if !stopped {
		s.t.Errorf("want the node to stop its resources without etcd; got no such report within %v", *timeoutFlag)
	}
	s.sendPaced(outageMessages)
	s.etcd.Start(s.t)
}
