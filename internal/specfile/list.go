package specfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/documents"
	"github.com/drm-cluster/drm/internal/text"
	"github.com/drm-cluster/drm/kinds"
)

// Reader reads files and directories of specs for drm apply and drm validate.
type Reader struct {
	Stdin       io.Reader // the file "-"
	CustomKinds []string  // directory names that are kinds, besides the built-in ones
	// Offline means that no cluster will be asked for further kinds. A spec in a file that is named directly then needs
	// no id, and may get its kind from Kind or KindOf.
	Offline bool
	Kind    string

	results []Result
	seen    map[cluster.Key]string // the file that defines each resource
}

// Read returns a result for each document in paths, and for each file that is skipped or unreadable.
func (r *Reader) Read(paths []string) []Result {
	r.results, r.seen = nil, map[cluster.Key]string{}
	for _, path := range paths {
		before := len(r.results)
		info, err := os.Stat(path)
		if path == "-" || err != nil || !info.IsDir() {
			r.readFile(path, r.Offline)
			continue
		}
		r.readDir(path, []os.FileInfo{info})
		if !slices.ContainsFunc(r.results[before:], func(v Result) bool { return !v.Skipped }) {
			r.fail(path, errors.New("no specs in this directory; they are files such as websocket/trades.json"))
		}
	}
	return r.results
}

// Wanted returns the resources that the last Read found, and those that skipped files are named after. The error has a
// line for each mistake.
func (r *Reader) Wanted() (wanted []control.Wanted, skipped map[cluster.Key]string, err error) {
	var wrong []error
	skipped = map[cluster.Key]string{}
	for _, v := range r.results {
		switch {
		case !v.Valid:
			wrong = append(wrong, v.asError())
		case !v.Skipped:
			guessed := !v.named && !slices.Contains(r.CustomKinds, v.Kind)
			wanted = append(wanted, control.Wanted{Key: cluster.Key{Kind: v.Kind, ID: v.ID}, Spec: v.spec, File: v.File, KindFromDir: guessed})
		case filepath.Ext(v.File) != ".md" && !strings.HasSuffix(v.File, "~"):
			key := keyOfFile(v.File)
			key.ID = strings.TrimPrefix(key.ID, ".")
			skipped[key] = v.File
			key.ID = trimExt(key.ID) // as in trades.json.txt
			skipped[key] = v.File
		}
	}
	if wanted == nil && wrong == nil {
		return nil, nil, errors.New("no specs in these files")
	}
	return wanted, skipped, errors.Join(wrong...)
}

func (r *Reader) fail(path string, err error) {
	r.results = append(r.results, Result{File: path, Kind: r.guessKind(path), Mistakes: mistakes(err)})
}

func (r *Reader) skip(path, reason string) {
	r.results = append(r.results, Result{File: path, Valid: true, Skipped: true, Note: reason})
}

// readDir reads a directory recursively and follows links. parents includes dir itself.
func (r *Reader) readDir(dir string, parents []os.FileInfo) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		r.fail(dir, err)
	} else if len(entries) == 0 {
		r.skip(dir, "empty directory")
	}
	isVolume := slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == "..data" })
	version, _ := os.Readlink(filepath.Join(dir, "..data"))
	for _, entry := range entries {
		name := strings.ToLower(entry.Name())
		path := filepath.Join(dir, entry.Name())
		switch info, err := os.Stat(path); {
		case isVolume && strings.HasPrefix(name, ".."): // Kubernetes links these files into dir, where they are read
		case name[0] == '.':
			r.skip(path, "hidden")
		case err != nil:
			r.fail(path, err)
		case slices.ContainsFunc(parents, func(p os.FileInfo) bool { return os.SameFile(p, info) }):
			r.skip(path, "link to a parent directory")
		case info.IsDir():
			r.readDir(path, append(parents, info))
		case !slices.Contains([]string{".json", ".yaml", ".yml"}, filepath.Ext(name)):
			r.skip(path, "not a .json, .yaml or .yml file")
		case !info.Mode().IsRegular():
			r.fail(path, errors.New("not a regular file"))
		default:
			r.readFile(path, false)
		}
	}
	if isVolume && !isWholeVolume(dir, version, entries) {
		r.fail(dir, errors.New("the volume was being updated while it was read; try again"))
	}
}

// isWholeVolume reports whether a mounted ConfigMap is still at version, and entries has a link to each of its files.
// The kubelet switches ..data first, and links new files afterwards.
func isWholeVolume(dir, version string, entries []os.DirEntry) bool {
	files, err := os.ReadDir(filepath.Join(dir, "..data"))
	now, _ := os.Readlink(filepath.Join(dir, "..data"))
	return err == nil && now == version && !slices.ContainsFunc(files, func(file os.DirEntry) bool {
		return !slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == file.Name() })
	})
}

// readFile reads the documents of a file. With standalone, a bare spec is checked without regard to its id.
func (r *Reader) readFile(path string, standalone bool) {
	name := strings.ToLower(filepath.Base(path))
	if name == "kustomization.yaml" || name == "kustomization.yml" {
		r.skip(path, "Kustomize file")
		return
	}
	content, err := Read(path, r.Stdin)
	var docs []documents.Document
	if err == nil {
		docs, err = documents.Read(content, strings.HasPrefix(filepath.Ext(name), ".y"))
	}
	switch _, badEncoding := text.UTF8(content); {
	case badEncoding != nil:
		r.fail(path, kinds.Check(kinds.Names()[0], content)) // every kind describes it alike, with its position
	case err != nil:
		r.fail(path, fmt.Errorf("read spec: %w", err))
	case len(docs) == 0:
		r.fail(path, errors.New("the spec is empty; to remove a resource, delete its file"))
	case len(docs) == 1 && isSchema(docs[0]):
		r.skip(path, "JSON Schema")
		return
	}
	utf16 := text.IsUTF16(content)
	for _, doc := range docs {
		v := Result{File: path}
		v.Mistakes = r.checkDocument(&v, doc, len(docs) == 1, standalone)
		v.Valid = v.Mistakes == nil
		if v.Valid && utf16 {
			v.Note = "it is in UTF-16; other programs read UTF-8 alone"
		}
		r.results = append(r.results, v)
	}
}

// keyOfFile returns the last directory and the name of a file: websocket/trades.json is websocket/trades.
func keyOfFile(path string) cluster.Key {
	if whole, err := filepath.Abs(path); err == nil {
		path = whole
	}
	return cluster.Key{Kind: filepath.Base(filepath.Dir(path)), ID: trimExt(filepath.Base(path))}
}

func trimExt(name string) string { return strings.TrimSuffix(name, filepath.Ext(name)) }
