//go:build linux && e2e

package conservation

import (
	"os"
	"time"

	"github.com/drm-cluster/drm/internal/base/stall"
)

// unmountOnHolder takes the directory of the file sinks from the holder alone. Trials must move every feed.
func unmountOnHolder(s *stage) {
	s.startSpareNodes(1)
	moveFeedsBy(func(s *stage) { must(s.t, os.Remove(s.findMount(s.node.ID))) })(s)
}

// takeSinksDownBesideSpare makes an outage last long enough for trials, beside a node that doesn't know of it. An
// operator retries all feeds meanwhile. Neither may cost a buffer.
func takeSinksDownBesideSpare(s *stage) {
	s.startSpareNodes(1)
	fix := s.breakSinks(breakableSink.goDown)
	s.sendPaced(outageMessages)
	s.awaitBlocked()
	s.putSpecs(nil)
	s.sendAtPace(s.t.Context(), int(stall.TrialAfter.Seconds())+10, time.Second)
	fix()
}
