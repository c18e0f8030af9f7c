package pipeline

import (
	"log/slog"
	"time"

	"golang.org/x/time/rate"

	"github.com/drm-cluster/drm/internal/control"
)

// nameWarnings covers all feeds of the process. Thousands of ids may have the same flaw, and their lines would use up
// the log's rate limit whenever a node starts.
var nameWarnings = &rate.Sometimes{First: 20, Interval: time.Minute}

// warnOfSinkName logs the warning of control.CheckSinkName. The feed is healthy, so its status doesn't change.
func (f *Feed) warnOfSinkName(spec []byte) {
	if err := control.CheckSinkName(f.key, spec); err != nil {
		f.observer.Warn(err)
		nameWarnings.Do(func() {
			f.Log(slog.LevelWarn, "the sink alters the id of this resource, and perhaps of others", "err", err)
		})
	}
}
