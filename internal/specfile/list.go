package specfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/documents"
)

// listed is a resource as a file has it.
type listed struct {
	cluster.Key
	from  string
	spec  json.RawMessage
	whole bool // it is the file, and has its lines
}

// List reads what files, directories and with - the standard input ask for. An error has a line for each thing that is
// wrong with any of it.
func List(paths []string, stdin io.Reader) (wanted []control.Wanted, err error) {
	var all []listed
	var wrong []error
	take := func(path string) {
		found, err := listFile(path, stdin)
		all, wrong = append(all, found...), append(wrong, err)
	}
	for _, path := range paths {
		if info, err := os.Stat(path); path == "-" || err != nil || !info.IsDir() {
			take(path) // it says what is wrong, if it isn't there
			continue
		}
		// Not filepath.WalkDir, which does not follow path itself if it is a link.
		err := fs.WalkDir(os.DirFS(path), ".", func(name string, entry fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return fmt.Errorf("read %s: %w", filepath.Join(path, name), err)
			case name != "." && entry.Name()[0] == '.' && entry.IsDir():
				return fs.SkipDir
			case entry.Name()[0] != '.' && slices.Contains([]string{".json", ".yaml", ".yml"}, filepath.Ext(name)):
				take(filepath.Join(path, name))
			}
			return nil
		})
		wrong = append(wrong, err)
	}
	from := map[cluster.Key]string{}
	for _, l := range all {
		if before := from[l.Key]; before != "" {
			wrong = append(wrong, fmt.Errorf("%s: %s is in %s already", l.from, l.Key, before))
		}
		from[l.Key] = l.from
		wanted = append(wanted, control.Wanted{Key: l.Key, Spec: l.spec})
		wrong = append(wrong, Check(l.Key, l.from, l.spec, l.whole)...)
	}
	if err := errors.Join(wrong...); err != nil {
		return nil, err
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("no specs in %s; they are files such as websocket/trades.json", strings.Join(paths, ", "))
	}
	return wanted, nil
}

func listFile(path string, stdin io.Reader) (all []listed, err error) {
	text, err := Read(path, stdin)
	if err != nil {
		return nil, fmt.Errorf("read specs: %w", err)
	}
	docs, whole, err := documents.Read(text, strings.HasPrefix(filepath.Ext(path), ".y"))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	var wrong []error
	for i, doc := range docs {
		l := listed{from: path, spec: doc, whole: whole}
		if len(docs) > 1 {
			l.from = fmt.Sprintf("%s, document %d", path, i+1)
		}
		if !l.unwrap() {
			l.Key = keyOfFile(path)
			if len(docs) > 1 || path == "-" {
				wrong = append(wrong, fmt.Errorf(`%s: it doesn't say which resource it is; write {"kind": …, "id": …, "spec": {…}}`, l.from))
				continue
			}
		}
		if err := errors.Join(cluster.CheckID(l.Kind), cluster.CheckID(l.ID)); err != nil {
			wrong = append(wrong, fmt.Errorf("%s: no resource can be called %s: %w", l.from, l.Key, err))
			continue
		}
		all = append(all, l)
	}
	return all, errors.Join(wrong...)
}

// unwrap takes apart a document that names its resource itself. A spec may have members of these names as well, but
// never these alone.
func (l *listed) unwrap() bool {
	var members map[string]json.RawMessage
	var named struct {
		Kind, ID string
		Spec     json.RawMessage
	}
	if json.Unmarshal(l.spec, &members) != nil || len(members) != 3 || json.Unmarshal(l.spec, &named) != nil ||
		members["kind"] == nil || members["id"] == nil || len(members["spec"]) == 0 || members["spec"][0] != '{' {
		return false
	}
	l.Key, l.spec, l.whole = cluster.Key{Kind: named.Kind, ID: named.ID}, named.Spec, false
	return true
}

// keyOfFile is the last directory and the name of the file: websocket/trades.json is websocket/trades.
func keyOfFile(path string) cluster.Key {
	if whole, err := filepath.Abs(path); err == nil {
		path = whole
	}
	name := filepath.Base(path)
	return cluster.Key{Kind: filepath.Base(filepath.Dir(path)), ID: strings.TrimSuffix(name, filepath.Ext(name))}
}
