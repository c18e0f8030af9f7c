package specfile

import (
	"fmt"
	"regexp"
	"sort"
	"strings"

	"go.yaml.in/yaml/v3"
)

var (
	pasteArtifact = regexp.MustCompile("(?m)^ *\t|^```|\u00a0")
	errorPrefix   = regexp.MustCompile(`^yaml: (line \d+: )?`)
)

// explainSyntaxError adds the line and a remedy to err, the parser's error for file.
func explainSyntaxError(file string, err error) error {
	remedy := "put a value in quotes if it has YAML's punctuation, such as : , { [ or *, and check indentation, brackets and quotes up to this line"
	if found := pasteArtifact.FindString(file); found != "" {
		remedy = fmt.Sprintf("the file has indenting tabs, no-break spaces or a Markdown fence (%+q)", found)
	} else if strings.Contains(err.Error(), "escape") {
		remedy = `write \\ for a backslash, or use single quotes`
	}
	if len(file) > maxDocumentBytes { // too long to parse twenty times
		return fmt.Errorf("%w; %s", err, remedy)
	}
	return fmt.Errorf("yaml: line %d: %s; %s", findErrorLine(file), errorPrefix.ReplaceAllString(err.Error(), ""), remedy)
}

// findErrorLine returns the number of leading lines of file that it takes to cause the file's syntax error. The parser
// itself names the line before the enclosing mapping, or none.
func findErrorLine(file string) int {
	lines := strings.SplitAfter(strings.TrimRight(lineBreaks.Replace(file), "\n"), "\n")
	want := readSyntaxError(file)
	// A distant comma makes a {…} that is merely cut off fail in another way. If that cures the whole file's error too,
	// a bracket is never closed, and the second search finds that bracket.
	for _, ending := range []string{strings.Repeat("\n", len(lines)+1) + ",", ""} {
		i := sort.Search(len(lines), func(i int) bool { return readSyntaxError(strings.Join(lines[:i+1], "")+ending) == want })
		if i < len(lines) {
			return i + 1
		}
	}
	return len(lines)
}

// readSyntaxError returns the text of the parser's first error, which is io.EOF for a valid file.
func readSyntaxError(file string) string {
	dec := yaml.NewDecoder(strings.NewReader("\n" + file)) // the parser reports the first line differently
	for {
		if err := dec.Decode(&yaml.Node{}); err != nil {
			return err.Error()
		}
	}
}
