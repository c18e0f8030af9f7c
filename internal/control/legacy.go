package control

import (
	"encoding/json"
	"time"

	"github.com/drm-cluster/drm/internal/base/scan"
)

// digestRoundedSpec is digestSpec as the sources of releases up to 0.3 stored it: with decimals rounded to a float64.
func digestRoundedSpec(spec []byte) string { return hashText(encodeNumbers(spec, scan.ToFloats)) }

// adoptLastRun begins the history of s with the one run in value, if that is a LastRun. Release 0.3 stored a schedule
// in that form, and a marker of --once-in still has it.
func (s *ScheduleRecord) adoptLastRun(value []byte) {
	var last LastRun
	if json.Unmarshal(value, &last) != nil || last.Due.IsZero() {
		return
	}
	if s.Since = last.Due; last.Result != "" {
		s.addEntry(last.Run)
		s.countResult(last.Run)
	}
}

// isNearRoundedMarker reports whether a marker of releases up to 0.4 may be in the period of c. Such a marker has no
// Started, and its Due is rounded down to a second.
func (c Call) isNearRoundedMarker(marker Run) bool {
	return marker.Started.IsZero() && c.isNear(marker.Due.Add(time.Second))
}
