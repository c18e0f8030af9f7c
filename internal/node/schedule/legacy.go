package schedule

import "time"

// wasUnrecordedMarkerDeleted reports whether a missing marker of the given age counts as deleted, in a record without
// MarkerLease, as releases up to 0.4 left it. Its lease would have lasted for one period.
func (c *onceCall) wasUnrecordedMarkerDeleted(age time.Duration) bool { return age < c.call.Period }
