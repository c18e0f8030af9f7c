package repository

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// userPackageLink matches a doc link to drm, kinds or drmtest, or to one of their names.
var userPackageLink = regexp.MustCompile(`\[github\.com/drm-cluster/drm(/kinds|/drmtest)?(\.\w+)*\]`)

// A list of packages shows only the first sentence of each, so that says what the package does. Four are meant for users.
// Each of the others says in its first paragraph that it promises nothing, and names the package to use instead.
func TestPackagesSayWhatTheyDo(t *testing.T) {
	for dir, comment := range readPublicPackageComments(t) {
		paragraph, _, _ := strings.Cut(comment, "\n\n")
		paragraph = strings.Join(strings.Fields(paragraph), " ")
		if dir != "." && (!strings.HasPrefix(paragraph, "Package "+path.Base(dir)+" ") || strings.Contains(paragraph, path.Base(dir)+" is for ")) {
			t.Errorf("%s: the package comment begins %q, want its name and what it does", dir, paragraph)
		}
		needsNoLink := slices.Contains([]string{".", "kinds", "events", "drmtest"}, dir) || strings.HasPrefix(dir, "test/")
		if !needsNoLink && !(strings.Contains(paragraph, "promises nothing") && userPackageLink.MatchString(paragraph)) {
			t.Errorf("%s: the package comment begins %q, want that it promises nothing, and a doc link to drm, kinds or drmtest", dir, paragraph)
		}
	}
}

// readPublicPackageComments returns the comment of each package that another module can import, by directory.
func readPublicPackageComments(t *testing.T) map[string]string {
	t.Helper()
	comments := map[string]string{}
	err := fs.WalkDir(os.DirFS("."), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case entry.IsDir() && !mayHoldPublicPackages(name):
			return fs.SkipDir
		case path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.PackageClauseOnly|parser.ParseComments)
		if err == nil && file.Name.Name != "main" {
			comments[path.Dir(name)] += file.Doc.Text()
		}
		return err
	})
	if err != nil || comments["cluster"] == "" {
		t.Fatalf("found %d packages and the error %v, want cluster among them and no error", len(comments), err)
	}
	return comments
}

// mayHoldPublicPackages reports whether dir is neither internal, nor another module, nor ignored by the go command.
func mayHoldPublicPackages(dir string) bool {
	if _, err := os.Stat(path.Join(dir, "go.mod")); err == nil {
		return false
	}
	base := path.Base(dir)
	return base != "internal" && base != "testdata" && base[0] != '.' && base[0] != '_'
}
