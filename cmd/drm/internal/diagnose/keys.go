package diagnose

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/base/nearest"
	"github.com/drm-cluster/drm/lease"
)

// etcd accepts any key, and nodes see only those in the control range. So a spec at a slightly wrong key may appear in
// no report. Monitoring may run the doctor every minute, so the search reads one page of each directory in which such a
// key is likely, and not the whole prefix.

const (
	specDir       = "resources"
	defaultPrefix = "/drm/"
	// maxKeysNamed is the number of misplaced keys that get a finding of their own.
	maxKeysNamed = 5
)

// ownDirs has the directories that any release uses below the prefix. A custom kind may have the same name.
var ownDirs = strings.Fields(`applied asks claims cordons nodes resources runs schedules schedules-once
	schedules-processes state status status-notices status-reports taken tokens topics trials turns`)

// keySearch finds the keys that were meant as resources of one cluster.
type keySearch struct {
	snapshot *cluster.Snapshot
	kinds    []string               // the kinds that the nodes run
	found    map[string]cluster.Key // the intended resource, by the whole etcd key
}

// checkKeys warns of keys that nearly are those of resources, unless these resources exist.
func (d *doctor) checkKeys(ctx context.Context, s *cluster.Snapshot, nodes []cluster.Node) {
	search := keySearch{snapshot: s, found: map[string]cluster.Key{}}
	for _, n := range nodes {
		search.kinds = append(search.kinds, n.Kinds...)
	}
	search.kinds = slices.Compact(slices.Sorted(slices.Values(search.kinds)))
	errs := []error{search.searchPrefix(ctx, d.store)}
	for _, prefix := range listWrongPrefixes(d.store.Prefix()) {
		errs = append(errs, search.searchWrongPrefix(ctx, d.etcdConfig, prefix))
	}
	// A user with permissions for the cluster's prefix alone is the recommended set-up.
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil || errors.Is(err, fs.ErrPermission) })
	if len(errs) > 0 {
		d.addFinding("keys", Unknown, "", "search for misplaced keys: %v", errs[0])
	}
	for i, key := range slices.Sorted(maps.Keys(search.found)) {
		if i == maxKeysNamed {
			d.addFinding("keys", Warning, "correct those that are named, and run drm doctor again",
				"misplaced: at least %s", terminal.Count(len(search.found)-i, "more key"))
			return
		}
		right := d.store.Prefix() + cluster.ResourcePath(search.found[key])
		d.addFinding("keys", Warning, "put the spec at "+right+", and delete the wrong key",
			"%s is not the key of a resource, so no node runs it", key)
	}
}

// searchPrefix searches below the cluster's own prefix.
func (k *keySearch) searchPrefix(ctx context.Context, store *lease.Store) error {
	for _, m := range k.snapshot.Cluster().Malformed {
		k.addIfMisplaced(store.Prefix(), m.Path)
	}
	for _, dir := range slices.Concat([]string{""}, k.kinds, listMisspellings()) { // "" stands for a doubled slash
		if slices.Contains(ownDirs, dir) {
			continue
		}
		paths, err := listFirstPaths(ctx, store, dir+"/")
		if err != nil {
			return err
		}
		for _, path := range paths {
			k.addIfMisplaced(store.Prefix(), path)
		}
	}
	return nil
}

// searchWrongPrefix searches for specs below another prefix, unless a node has used that prefix. The keys there may
// belong to any application, so only those of a known kind count.
func (k *keySearch) searchWrongPrefix(ctx context.Context, cfg lease.Config, prefix string) error {
	cfg.Prefix = prefix
	if tooLong := cfg.Validate() != nil; tooLong {
		return nil
	}
	store, err := lease.Open(cfg)
	if err != nil {
		return err
	}
	defer store.Close()
	for _, trace := range []string{cluster.UsedPath, cluster.NodePath(""), "state/"} {
		if n, _, err := store.Count(ctx, lease.Range{Below: trace}); err != nil || n > 0 {
			return err
		}
	}
	paths, err := listFirstPaths(ctx, store, specDir+"/")
	for _, path := range paths {
		if place, err := cluster.ParsePath(path); err == nil && slices.Contains(k.kinds, place.Key.Kind) {
			k.addIfMisplaced(prefix, path)
		}
	}
	return err
}

// addIfMisplaced records the key prefix+path if it was meant as a resource that doesn't exist.
func (k *keySearch) addIfMisplaced(prefix, path string) {
	if key, ok := guessResource(path, k.kinds); ok {
		if _, exists := k.snapshot.Resource(key); !exists {
			k.found[prefix+path] = key
		}
	}
}

// guessResource returns the resource for which path was probably meant, with KIND or ID for a missing part. drm's own
// keys yield none. Nor do those of a nested cluster, whose specs have more segments.
func guessResource(path string, kinds []string) (key cluster.Key, ok bool) {
	parts := strings.FieldsFunc(path, func(r rune) bool { return r == '/' })
	switch {
	case len(parts) == 0 || parts[len(parts)-1] == cluster.UsedPath:
		return key, false
	case slices.ContainsFunc(parts[:len(parts)-1], isOtherOwnDir):
		return key, false
	case len(parts) <= 2 && slices.Contains(kinds, parts[0]): // the directory of specs is missing
	case len(parts) <= 3 && nearest.Name(parts[0], []string{specDir}) != "":
		parts = parts[1:]
	default:
		return key, false
	}
	key = cluster.Key{Kind: "KIND", ID: "ID"}
	switch {
	case len(parts) == 2:
		key.Kind, key.ID = parts[0], parts[1]
	case len(parts) == 1 && slices.Contains(kinds, parts[0]):
		key.Kind = parts[0]
	case len(parts) == 1:
		key.ID = parts[0]
	}
	return key, cluster.CheckID(key.Kind) == nil && cluster.CheckID(key.ID) == nil
}

// isOtherOwnDir reports whether dir is one of ownDirs, apart from specDir.
func isOtherOwnDir(dir string) bool { return dir != specDir && slices.Contains(ownDirs, dir) }

// listWrongPrefixes returns the prefixes that users write in place of prefix: with a leading slash less or more, none,
// and the default.
func listWrongPrefixes(prefix string) []string {
	wrong := []string{strings.TrimPrefix(prefix, "/"), "/" + prefix, "/", defaultPrefix}
	slices.Sort(wrong)
	return slices.DeleteFunc(slices.Compact(wrong), func(other string) bool { return other == prefix || other == "" })
}

// listMisspellings returns the likely misspellings of specDir that sort outside the control range: those with capitals,
// or with a letter that is missing, doubled or swapped.
func listMisspellings() []string {
	words := []string{"Resources", "RESOURCES", "resourses"}
	for i := range len(specDir) {
		before, letter, after := specDir[:i], specDir[i:i+1], specDir[i+1:]
		words = append(words, before+after, before+letter+letter+after)
		if after != "" {
			words = append(words, before+after[:1]+letter+after[1:])
		}
	}
	return slices.DeleteFunc(words, func(word string) bool {
		return word >= cluster.ControlFirst && word < cluster.ControlEnd
	})
}

// errEnough ends a listing after its first page.
var errEnough = errors.New("one page is enough")

// listFirstPaths returns the first paths below dir, as many as one small request yields.
func listFirstPaths(ctx context.Context, store *lease.Store, dir string) (paths []string, err error) {
	err = store.List(ctx, lease.Range{Below: dir, KeysOnly: true, Few: true}, func(page cluster.Batch) error {
		for _, r := range page.Records {
			paths = append(paths, r.Path)
		}
		return errEnough
	})
	if errors.Is(err, errEnough) {
		return paths, nil
	}
	return nil, err
}
