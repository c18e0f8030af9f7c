package specfile

import (
	"os"
	"regexp"
	"testing"
)

func TestSinkExamplesAreValid(t *testing.T) {
	for _, name := range []string{"sinks.md", "reference/sink-types.md"} {
		page, err := os.ReadFile("../../../../docs/" + name)
		examples := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllSubmatch(page, -1)
		if len(examples) == 0 {
			t.Fatalf("found no examples in %s (%v)", name, err)
		}
		for _, example := range examples {
			if _, errs := Check("websocket", name, example[1]); errs != nil {
				t.Errorf("%s is invalid: %v", example[1], errs)
			}
		}
	}
}
