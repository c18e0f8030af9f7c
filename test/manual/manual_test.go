//go:build e2e

package manual

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// scenarios has a function for each spec of a page, by the heading above the spec. The function calls stage.put, and
// then plays the servers that the spec names.
type scenarios map[string]func(*stage)

// manualPages lists the pages of docs/ whose specs are run. Pages of docs/kinds are checked even if they are missing here.
var manualPages = map[string]scenarios{
	"authentication.md":  authenticationScenarios,
	"expressions.md":     expressionScenarios,
	"gaps.md":            gapScenarios,
	"kinds/README.md":    commonScenarios,
	"kinds/http_poll.md": pollScenarios,
	"kinds/redis.md":     redisScenarios,
	"kinds/source.md":    sourceScenarios,
	"kinds/trim.md":      trimScenarios,
	"kinds/webhook.md":   webhookScenarios,
	"kinds/websocket.md": websocketScenarios,
	"networks.md":        networkScenarios,

	"reference/expressions.md":       expressionRecipeScenarios,
	"reference/http_poll-recipes.md": pollRecipeScenarios,
	"reference/placeholders.md":      placeholderScenarios,
	"reference/redis-recipes.md":     redisRecipeScenarios,
	"reference/webhook-jetstream.md": jetStreamScenarios,
	"reference/websocket-recipes.md": websocketRecipeScenarios,
}

// Every spec in the manual does what its section says.
func TestManual(t *testing.T) {
	t.Parallel()
	pages := maps.Clone(manualPages)
	files, err := filepath.Glob("../../docs/kinds/*.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		page := "kinds/" + filepath.Base(file)
		pages[page] = manualPages[page]
	}
	for page, plays := range pages {
		specs := extractSpecs(t, page)
		for heading := range plays {
			if specs[heading] == "" {
				t.Errorf("%s has no spec under %q, for which there is a scenario", page, heading)
			}
		}
		for _, heading := range slices.Sorted(maps.Keys(specs)) {
			t.Run(filepath.Base(page)+"/"+heading, func(t *testing.T) {
				if plays[heading] == nil {
					t.Fatalf("the spec under %q has no scenario; see manualPages", heading)
				}
				plays[heading](newStage(t, specs[heading]))
			})
		}
	}
}

var (
	headingOrBlock = regexp.MustCompile("(?ms)^#+ ([^\n]*)|^ *```(\\w*)\n(.*?)^ *```")
	inlineSpec     = regexp.MustCompile(`drm put \S+ ('|<<)`)
)

// extractSpecs returns the json blocks of a page by their headings. JSON that is not a spec belongs in a text block.
func extractSpecs(t *testing.T, page string) map[string]string {
	t.Helper()
	specs, heading := map[string]string{}, ""
	for _, found := range headingOrBlock.FindAllStringSubmatch(readPage(t, page), -1) {
		switch language, block := found[2], found[3]; {
		case found[1] != "":
			heading = found[1]
		case language == "json" && specs[heading] == "":
			specs[heading] = block
		case language == "json", language == "yaml", inlineSpec.MatchString(block):
			t.Errorf("%s has a spec under %q that isn't run; give it a json block and a heading of its own", page, heading)
		}
	}
	return specs
}

func readPage(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/" + page)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Each expression in the table of idioms has the result beside it.
func TestManualIdioms(t *testing.T) {
	_, section, _ := strings.Cut(readPage(t, "reference/expressions.md"), "# Common idioms\n")
	section, _, _ = strings.Cut(section, "\n#")
	var expressions, results []string
	for _, row := range regexp.MustCompile("\\| `(.*)` \\| `(.*)` \\|").FindAllStringSubmatch(section, -1) {
		expressions, results = append(expressions, row[1]), append(results, row[2])
	}
	if len(results) == 0 {
		t.Fatal("found no idioms")
	}
	s := newStage(t, `{"url": "https://api.example.com/", "transform": "[`+strings.Join(expressions, ", ")+`]"}`)
	s.put("http_poll")
	s.expectRequest("GET /").respond(headingOrBlock.FindStringSubmatch(section)[3])
	s.expectData("[" + strings.Join(results, ",") + "]")
}
