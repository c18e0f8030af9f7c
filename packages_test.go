package drm_test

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

// Few of the public packages are meant for users. Each of the others says in its first sentence whom it is for, and in
// its first paragraph which package a user wants instead.
func TestPackagesSayWhomTheyAreFor(t *testing.T) {
	for dir, comment := range readPublicPackageComments(t) {
		if slices.Contains([]string{".", "kinds", "drmtest"}, dir) {
			continue
		}
		paragraph, _, _ := strings.Cut(comment, "\n\n")
		paragraph = strings.Join(strings.Fields(paragraph), " ")
		opening := "Package " + path.Base(dir) + " is for "
		if strings.HasPrefix(dir, "test/") {
			opening += "drm's own tests"
		}
		if !strings.HasPrefix(paragraph, opening) || !userPackageLink.MatchString(paragraph) {
			t.Errorf("%s: the package comment begins %q, want %q and a doc link to drm, kinds or drmtest", dir, paragraph, opening)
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
// go.mod ignores the releases' directories in test/offered.
func mayHoldPublicPackages(dir string) bool {
	if _, err := os.Stat(path.Join(dir, "go.mod")); err == nil {
		return false
	}
	base := path.Base(dir)
	return base != "internal" && base != "testdata" && base[0] != '.' && base[0] != '_' && path.Dir(dir) != "test/offered"
}
