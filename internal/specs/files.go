package specs

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/scan"
)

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
	if at, ok := errors.AsType[*fs.PathError](err); ok {
		err = fmt.Errorf("open %s: %w", mask.File(path), at.Err)
	}
	return b, err
}

// readChecked resolves symbolic links in path, checks the target against the policy, and reads it.
func readChecked(path string, maxBytes int) ([]byte, error) {
	if err := CheckFileName(path); err != nil {
		return nil, fmt.Errorf("the spec %w", err)
	}
	resolved, missing := resolvePath(path)
	if err := cmp.Or(policy.checkDir(path, resolved), missing); err != nil { // outside, not even existence shows
		return nil, err
	}
	path = mask.File(path)
	if err := checkPath(path, resolved); err != nil {
		return nil, err
	}
	// Do not block on a FIFO, and do not follow a symbolic link that has replaced the file since the check.
	f, err := os.OpenFile(resolved, os.O_RDONLY|safeOpenFlags, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if err := checkOpenFile(path, f, info); err != nil {
		return nil, err
	}
	// The buffer has the file's size, because each new TLS connection reads its CA file, which may have 220 KB.
	text := bytes.NewBuffer(make([]byte, 0, min(info.Size(), int64(maxBytes))+bytes.MinRead))
	if _, err = text.ReadFrom(io.LimitReader(f, int64(maxBytes)+1)); err == nil && text.Len() > maxBytes {
		err = fmt.Errorf("%s has more than %d bytes; is it the right file?", path, maxBytes)
	}
	return text.Bytes(), err
}

// resolvePath returns the absolute path without symbolic links. After an error, it has resolved as much as exists.
func resolvePath(path string) (string, error) {
	resolved, err := filepath.EvalSymlinks(path)
	if dir := filepath.Dir(path); err != nil && dir != path {
		resolved, _ = resolvePath(dir)
		return filepath.Join(resolved, filepath.Base(path)), err
	}
	resolved, absErr := filepath.Abs(resolved)
	return resolved, cmp.Or(err, absErr)
}

// checkPath returns an error unless resolved, the result of resolvePath, is a regular file. path is the name to show in
// errors.
func checkPath(path, resolved string) error {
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
	return nil
}

// checkOpenFile returns an error if f is a system file or a protected file. It checks the file's identity, because hard
// links and mounts can give a file many names.
func checkOpenFile(path string, f *os.File, info fs.FileInfo) error {
	if !info.Mode().IsRegular() || isOnPseudoFS(f) {
		return fmt.Errorf("%s is a system file, which no spec may read", path)
	}
	if policy.isProtected(info) {
		return fmt.Errorf("%s is one of this node's own files, which no spec may read", path)
	}
	return nil
}

// isInDir reports whether the clean path is dir or is inside dir.
func isInDir(dir, path string) bool {
	return path == dir || strings.HasPrefix(filepath.ToSlash(path), strings.TrimSuffix(filepath.ToSlash(dir), "/")+"/")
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
