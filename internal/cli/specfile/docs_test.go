package specfile

import (
	"os"
	"regexp"
	"testing"
)

func TestSinkExamplesAreValid(t *testing.T) {
	page, err := os.ReadFile("../../../docs/sinks.md")
	examples := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllSubmatch(page, -1)
	if len(examples) == 0 {
		t.Fatalf("found no examples (%v)", err)
	}
	for _, example := range examples {
		if _, errs := Check("websocket", "sinks.md", example[1]); errs != nil {
			t.Errorf("%s is invalid: %v", example[1], errs)
		}
	}
}
