package specs

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"sync"

	"github.com/drm-cluster/drm/internal/base/mask"
)

// policy says which files and variables specs may read: secrets, certificates, keys and CAs. The author of a spec can
// send them anywhere, so nothing is allowed until the operator says so. It is global, as files and variables are.
var policy readPolicy

type readPolicy struct {
	mu        sync.RWMutex
	protected []string
	dirs      []string
	variables []string // patterns of path.Match
}

// ProtectFiles protects files of this process, such as its client key for the store. No spec can read them under any
// name. Files from earlier calls stay protected.
func ProtectFiles(paths ...string) {
	policy.mu.Lock()
	defer policy.mu.Unlock()
	for _, path := range paths {
		if path != "" && !slices.Contains(policy.protected, path) {
			policy.protected = append(policy.protected, path)
		}
	}
}

// AllowFiles lets specs read the files below the given directories, in place of those of an earlier call.
func AllowFiles(dirs ...string) {
	policy.mu.Lock()
	defer policy.mu.Unlock()
	policy.dirs = slices.DeleteFunc(slices.Clone(dirs), func(dir string) bool { return dir == "" }) // "" would resolve to "."
}

// AllowVariables lets specs read the variables that match the given patterns, in place of those of an earlier call.
func AllowVariables(patterns ...string) {
	policy.mu.Lock()
	defer policy.mu.Unlock()
	policy.variables = patterns
}

// AllowAll lets specs read every file and variable, except drm's own.
func AllowAll() {
	AllowFiles("/")
	AllowVariables("*")
}

// CheckVariablePatterns returns an error if one of the patterns for AllowVariables is malformed.
func CheckVariablePatterns(patterns []string) error {
	for _, pattern := range patterns {
		if _, err := path.Match(pattern, ""); err != nil {
			return fmt.Errorf("%q is neither a name nor a pattern such as FEED_*: %w", pattern, err)
		}
	}
	return nil
}

// checkVariable returns an error unless specs may read the variable.
func (p *readPolicy) checkVariable(name string) error {
	p.mu.RLock()
	defer p.mu.RUnlock()
	for _, pattern := range p.variables {
		if matches, _ := path.Match(pattern, name); matches {
			return nil
		}
	}
	return fmt.Errorf("specs may not read this variable on this node; add %s to --secret-env (in Go, SecretEnv)", mask.Text(name))
}

// checkDir returns an error unless specs may read resolved, which is the result of resolvePath for file.
func (p *readPolicy) checkDir(file, resolved string) error {
	isBelow := func(dir string) bool {
		dir, _ = resolvePath(dir) // a directory that doesn't exist yet has no files
		return isInDir(dir, resolved)
	}
	p.mu.RLock()
	defer p.mu.RUnlock()
	if slices.ContainsFunc(p.dirs, isBelow) {
		return nil
	}
	shown := mask.File(file)
	dir := filepath.Dir(shown) // it outlasts the targets of the links in a volume of Kubernetes
	if !isBelow(filepath.Dir(file)) {
		dir = filepath.Dir(resolved)
	}
	return fmt.Errorf("specs may not read %s on this node; add %s to --secret-dir (in Go, SecretDirs)", shown, dir)
}

// isProtected reports whether a file is one of those of ProtectFiles.
func (p *readPolicy) isProtected(file os.FileInfo) bool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return slices.ContainsFunc(p.protected, func(name string) bool {
		protected, err := os.Stat(name)
		return err == nil && os.SameFile(protected, file)
	})
}
