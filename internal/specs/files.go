package specs

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/scan"
)

// filePolicy restricts the files that specs can name: secrets, certificates, keys and CAs. The author of a spec can
// send a file's contents anywhere, so no spec may read the node's own files. The policy is global because file access
// is a property of the process.
var filePolicy fileRules

type fileRules struct {
	mu          sync.RWMutex
	protected   []string
	allowedDirs []string // empty allows any directory
	loggedDirs  []string // see TellFiles
}

// KeepFiles protects files of this process, such as its client key for the store. No spec can read them under any name.
// Files from earlier calls stay protected.
func KeepFiles(paths ...string) {
	filePolicy.mu.Lock()
	defer filePolicy.mu.Unlock()
	for _, path := range paths {
		if path != "" && !slices.Contains(filePolicy.protected, path) {
			filePolicy.protected = append(filePolicy.protected, path)
		}
	}
}

// AllowFiles restricts the files that specs can read to the given directories and their subdirectories. It replaces the
// previous list. Without arguments it allows any directory.
func AllowFiles(dirs ...string) {
	filePolicy.mu.Lock()
	defer filePolicy.mu.Unlock()
	filePolicy.allowedDirs, filePolicy.loggedDirs = dirs, nil
}

// pseudoDirs are the directories that expose the system, its processes with their environments, and its devices.
var pseudoDirs = []string{"/proc", "/sys", "/dev"}

// CheckFileName returns an error if path is in one of pseudoDirs. It does not access the file system.
func CheckFileName(path string) error {
	for _, dir := range pseudoDirs {
		if path != "" && isInDir(dir, filepath.Clean(path)) {
			return fmt.Errorf("names a file below %s, which no spec may read", dir)
		}
	}
	return nil
}

// ReadFile reads a file that a spec names, up to maxBytes. The path is masked in errors, in case it is a misplaced
// secret.
func ReadFile(path string, maxBytes int) ([]byte, error) {
	b, err := readChecked(path, maxBytes)
	var at *fs.PathError
	if errors.As(err, &at) {
		err = fmt.Errorf("open %s: %w", mask.File(path), at.Err)
	}
	return b, err
}

// readChecked resolves symbolic links in path, checks the target against filePolicy, and reads it.
func readChecked(path string, maxBytes int) ([]byte, error) {
	if err := CheckFileName(path); err != nil {
		return nil, fmt.Errorf("the spec %w", err)
	}
	resolved, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil, err
	}
	if resolved, err = filepath.Abs(resolved); err != nil {
		return nil, err
	}
	path = mask.File(path)
	if err := filePolicy.checkPath(path, resolved); err != nil {
		return nil, err
	}
	// Do not block on a FIFO, and do not follow a symbolic link that has replaced the file since the check.
	f, err := os.OpenFile(resolved, os.O_RDONLY|safeOpenFlags, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if err := filePolicy.checkOpenFile(path, f); err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(f, int64(maxBytes)+1))
	if err == nil && len(text) > maxBytes {
		err = fmt.Errorf("%s has more than %d bytes; is it the right file?", path, maxBytes)
	}
	return text, err
}

// checkPath returns an error unless resolved, the absolute path without symbolic links, is a regular file in an allowed
// directory. path is the name to show in errors.
func (r *fileRules) checkPath(path, resolved string) error {
	if err := CheckFileName(resolved); err != nil {
		return fmt.Errorf("%s resolves to another path: the spec %w", path, err)
	}
	info, err := os.Stat(resolved)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() { // merely opening a device can have side effects
		return fmt.Errorf("%s is not a regular file", path)
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	if len(r.allowedDirs) > 0 && !slices.ContainsFunc(r.allowedDirs, func(dir string) bool {
		dir, err := filepath.EvalSymlinks(dir)
		if err == nil {
			dir, err = filepath.Abs(dir)
		}
		return err == nil && isInDir(dir, resolved)
	}) {
		return fmt.Errorf("%s is outside %s, where this node allows specs to read files (--secret-dir)",
			path, strings.Join(r.allowedDirs, " or "))
	}
	return nil
}

// checkOpenFile returns an error if f is a system file or a protected file. It checks the file's identity, because hard
// links and mounts can give a file many names.
func (r *fileRules) checkOpenFile(path string, f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() || isOnPseudoFS(f) {
		return fmt.Errorf("%s is a system file, which no spec may read", path)
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, name := range r.protected {
		if protectedInfo, err := os.Stat(name); err == nil && os.SameFile(protectedInfo, info) {
			return fmt.Errorf("%s is one of this node's own files, which no spec may read", path)
		}
	}
	return nil
}

// isInDir reports whether the clean path is dir or is inside dir.
func isInDir(dir, path string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}

// TellFiles logs a warning with the files that the claimed resource will read, unless AllowFiles has restricted the
// directories. The warning shows an operator what such a restriction would affect, so the process logs it only for the
// first spec that names a directory.
func TellFiles(c cluster.Claim, log *slog.Logger) {
	if !filePolicy.isUnrestricted() {
		return
	}
	if named := FilesInSpec(c.Spec, "from_file", "ca_file", "cert_file", "key_file"); filePolicy.recordDirs(named) {
		log.Warn("a spec reads files on this node; restrict the allowed directories with --secret-dir",
			"kind", c.Key.Kind, "resource", c.Key.ID, "files", mask.File(strings.Join(named, ", ")))
	}
}

func (r *fileRules) isUnrestricted() bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return len(r.allowedDirs) == 0
}

// maxLoggedDirs limits the warnings of TellFiles, because each account may have a directory of its own.
const maxLoggedDirs = 20

// recordDirs adds the directories of files to r.loggedDirs, and reports whether it has added any.
func (r *fileRules) recordDirs(files []string) (added bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, file := range files {
		if dir := filepath.Dir(file); len(r.loggedDirs) < maxLoggedDirs && !slices.Contains(r.loggedDirs, dir) {
			r.loggedDirs, added = append(r.loggedDirs, dir), true
		}
	}
	return added
}

// FilesInSpec returns the sorted paths of the files that spec names in the given fields, at any depth. It is called on
// the goroutine of a run, and doesn't recurse, so that the stack stays small.
func FilesInSpec(spec json.RawMessage, fields ...string) []string {
	if !bytes.Contains(spec, []byte("_file")) || !scan.Valid(spec) { // most specs name no file
		return nil
	}
	var found []string
	for i := 0; i < len(spec); i++ {
		if spec[i] != '"' {
			continue
		}
		end, value := scan.AfterText(spec, i+1), scan.AfterName(spec, i) // value is negative unless the string is a name
		if value > 0 && spec[value] == '"' && slices.Contains(fields, string(scan.Unquote(spec[i:end]))) {
			if path := scan.Unquote(spec[value:scan.AfterText(spec, value+1)]); len(path) > 0 {
				found = append(found, string(path))
			}
		}
		i = end - 1
	}
	slices.Sort(found)
	return slices.Compact(found)
}
