package doubt

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAKeyIsWrittenTwiceAfterAnUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var k Key
		expect := func(when string, needsWrite, settled bool) {
			t.Helper()
			if k.NeedsWrite() != needsWrite || k.IsSettled() != settled {
				t.Errorf("%s: needs a write: %v, settled: %v; want %v and %v", when, k.NeedsWrite(), k.IsSettled(), needsWrite, settled)
			}
		}
		expect("at first", false, true)
		k.RecordUnknown()
		expect("after an unknown outcome", true, false)
		k.RecordSuccess()
		expect("after the first write", false, false)
		time.Sleep(RequestLifetime)
		expect("when the request can no longer arrive", true, false)
		k.RecordSuccess()
		expect("after the second write", false, true)
	})
}
