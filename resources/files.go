package resources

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
	"github.com/drm-cluster/drm/internal/mask"
)

// Specs name files: secrets, certificates, keys, authorities. Whoever may write specs can send their contents anywhere,
// so no spec may read the node's own files. What a process can read is the same for all that runs in it, so the rules
// are global.
var filePolicy fileRules

type fileRules struct {
	mu          sync.RWMutex
	protected   []string
	allowedDirs []string // where files may lie; empty: anywhere else
}

// KeepFiles names files that are this process's own, such as the key by which it is let into the store: no spec may
// read them, by whatever name. Those named before stay so.
func KeepFiles(paths ...string) {
	filePolicy.mu.Lock()
	defer filePolicy.mu.Unlock()
	for _, path := range paths {
		if path != "" && !slices.Contains(filePolicy.protected, path) {
			filePolicy.protected = append(filePolicy.protected, path)
		}
	}
}

// AllowFiles names the directories below which all files of specs must lie from now on; none: anywhere.
func AllowFiles(dirs ...string) {
	filePolicy.mu.Lock()
	defer filePolicy.mu.Unlock()
	filePolicy.allowedDirs = dirs
}

// pseudoDirs are where the system shows itself, its processes with their variables, and its devices.
var pseudoDirs = []string{"/proc", "/sys", "/dev"}

// checkFileName says what can be told of a file's name alone.
func checkFileName(path string) error {
	for _, dir := range pseudoDirs {
		if path != "" && isInDir(dir, filepath.Clean(path)) {
			return fmt.Errorf("names a file below %s, which no spec may read", dir)
		}
	}
	return nil
}

// readFile reads a file that a spec names, of so many bytes at the most. Errors name it as it may be shown.
func readFile(path string, maxBytes int) ([]byte, error) {
	b, err := readChecked(path, maxBytes)
	var at *fs.PathError
	if errors.As(err, &at) {
		err = fmt.Errorf("open %s: %w", mask.File(path), at.Err)
	}
	return b, err
}

// readChecked follows links first: what they lead to is judged, and read.
func readChecked(path string, maxBytes int) ([]byte, error) {
	if err := checkFileName(path); err != nil {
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
	// Nobody waits for a pipe, and a link that has come in its place since is not followed.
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

// checkPath says whether a file may be read, by where it really lies.
func (r *fileRules) checkPath(path, resolved string) error {
	if err := checkFileName(resolved); err != nil {
		return fmt.Errorf("%s leads elsewhere: the spec %w", path, err)
	}
	info, err := os.Stat(resolved)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() { // to open a device may do something already
		return fmt.Errorf("%s is no regular file", path)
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
		return fmt.Errorf("%s does not lie below %s, where this node lets specs read files (--secret-dir)",
			path, strings.Join(r.allowedDirs, " or "))
	}
	return nil
}

// checkOpenFile says whether a file may be read, by what it is: hard links and mounts give one thing many names.
func (r *fileRules) checkOpenFile(path string, f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() || isOnPseudoFS(f) {
		return fmt.Errorf("%s is the system's own, which no spec may read", path)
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

// isInDir tells whether a clean path is that of a directory or of something in it.
func isInDir(dir, path string) bool {
	return path == dir || strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/")
}

// TellFiles logs which files a resource that is about to run reads, as long as AllowFiles allows any directory. Whoever
// wants to restrict them learns what that would cut off.
func TellFiles(c cluster.Claim, log *slog.Logger) {
	if c.Past != nil || !filePolicy.isUnrestricted() { // a resource in trouble was logged when it first ran
		return
	}
	if named := filesInSpec(c.Spec); len(named) > 0 {
		log.Warn("a spec has this node read files; name the directory where such files may lie with --secret-dir",
			"kind", c.Key.Kind, "resource", c.Key.ID, "files", mask.File(strings.Join(named, ", ")))
	}
}

func (r *fileRules) isUnrestricted() bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return len(r.allowedDirs) == 0
}

// filesInSpec returns the files that a spec names, wherever in it.
func filesInSpec(spec json.RawMessage) []string {
	if !bytes.Contains(spec, []byte("_file")) { // most name none
		return nil
	}
	var value any
	if json.Unmarshal(spec, &value) != nil {
		return nil
	}
	var found []string
	var walk func(any)
	walk = func(value any) {
		switch value := value.(type) {
		case map[string]any:
			for name, inner := range value {
				path, isText := inner.(string)
				if isText && path != "" && slices.Contains([]string{"from_file", "ca_file", "cert_file", "key_file"}, name) {
					found = append(found, path)
				}
				walk(inner)
			}
		case []any:
			for _, inner := range value {
				walk(inner)
			}
		}
	}
	walk(value)
	slices.Sort(found)
	return slices.Compact(found)
}
