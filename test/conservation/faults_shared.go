//go:build linux

package conservation

// startFounders starts a feed for each pair, and waits until each has delivered a message. They have then opened all
// that the node's feeds share, such as the connections to Redis, NATS and an HTTP/2 receiver.
func (s *stage) startFounders() {
	all := s.feeds
	s.feeds = s.founders
	s.putSpecs(nil)
	s.sendUntilDelivered("before the other feeds start")
	s.feeds = all
}

// cutConnectionsAfterFounders stops the founders, and then cuts the connections to the sources, the sinks and etcd. The
// other feeds must recover without the founders, and those must be able to join them again.
func cutConnectionsAfterFounders(s *stage) {
	all := s.feeds
	s.feeds = s.founders
	s.putSpecs(object{"paused": true})
	s.awaitStatus("no holder", func(_ *feed, got status) bool { return got.Phase == "paused" && got.Holder == "" })

	s.feeds = all[len(s.founders):]
	restartSources(losesNothing)(s)
	s.sendUntilDelivered("after the sources have restarted")
	takeSinksDown(s)
	s.sendUntilDelivered("after the sinks have restarted")
	s.etcd.Stop()
	s.etcd.Start(s.t)
	s.sendUntilDelivered("after etcd has restarted")

	s.feeds = all
	s.putSpecs(object{"paused": false})
}
