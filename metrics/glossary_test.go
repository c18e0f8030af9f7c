package metrics

import (
	"os"
	"strings"
	"testing"
)

// Event types are log messages and label values, so operators must be able to look up each of them.
func TestGlossaryExplainsEveryEventType(t *testing.T) {
	glossary, err := os.ReadFile("../docs/reference/glossary.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, event := range EventTypes {
		if !strings.Contains(string(glossary), "`"+string(event)+"`") {
			t.Errorf("docs/reference/glossary.md doesn't explain the log message %q", event)
		}
	}
}
