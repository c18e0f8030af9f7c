package builddir

import (
	"io/fs"
	"path/filepath"
)

// DependOnSources walks the module at root, so that any change to it invalidates the cached result of "go test". That
// cache tracks the files that a test opens from m.Run on, but not those of a go command that the test starts.
func DependOnSources(root string) {
	_ = filepath.WalkDir(root, func(_ string, d fs.DirEntry, err error) error { // the cache tracks failed opens too
		if err == nil && d.IsDir() && d.Name() == ".git" {
			return filepath.SkipDir
		}
		return nil
	})
}
