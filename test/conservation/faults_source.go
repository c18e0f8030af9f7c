//go:build linux

package conservation

// restartSources returns a fault in which the sources keep producing while drm can't reach them, and then restart.
func restartSources(a amnesia) func(*stage) {
	return func(s *stage) {
		s.sendDuring(s.web.stop)
		s.redis.cutOff()
		s.sendPaced(outageMessages)
		for _, f := range s.feeds {
			if !f.survivesRestarts {
				f.journal.forget(a)
			}
		}
		s.redis.restart(a)
		s.web.start()
	}
}

// cutSourceConnections makes the open connections to the sources silent. New ones work.
func cutSourceConnections(s *stage) (end func()) {
	s.web.forgetConnections()
	return func() {}
}
