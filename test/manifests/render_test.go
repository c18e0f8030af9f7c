package manifests

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

type object = map[string]any

// get returns the value at a dotted path, or nil.
func get(v any, path string) any {
	for key := range strings.SplitSeq(path, ".") {
		o, _ := v.(object)
		v = o[key]
	}
	return v
}

func list(v any, path string) []any {
	l, _ := get(v, path).([]any)
	return l
}

func text(v any, path string) string {
	if v = get(v, path); v == nil {
		return ""
	}
	return fmt.Sprint(v)
}

// named returns the item with a name, or nil.
func named(items []any, name string) any {
	for _, item := range items {
		if text(item, "name") == name {
			return item
		}
	}
	return nil
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// decode returns the documents of a YAML stream by KIND/NAME.
func decode(t *testing.T, data []byte) object {
	t.Helper()
	all := object{}
	for d := yaml.NewDecoder(bytes.NewReader(data)); ; {
		var o object
		err := d.Decode(&o)
		if errors.Is(err, io.EOF) {
			return all
		}
		must(t, err)
		all[text(o, "kind")+"/"+text(o, "metadata.name")] = o
	}
}

func read(t *testing.T, dir string, file any) object {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(dir, file.(string)))
	must(t, err)
	return decode(t, data)
}

// forEachVariant runs a test on copies of the manifests, with the optional lines of kustomization.yaml off and on.
func forEachVariant(t *testing.T, test func(t *testing.T, dir string)) {
	for name, lines := range map[string][]string{
		"default": nil, "secured": {"components"}, "all": {"- "}, "all secured": {"- ", "components"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			must(t, os.CopyFS(dir, os.DirFS("../../deploy/kubernetes")))
			file := filepath.Join(dir, "kustomization.yaml")
			data, err := os.ReadFile(file)
			must(t, err)
			for _, line := range lines {
				if !bytes.Contains(data, []byte("#"+line)) {
					t.Fatalf("kustomization.yaml has no #%s", line)
				}
				data = bytes.ReplaceAll(data, []byte("#"+line), []byte(line))
			}
			must(t, os.WriteFile(file, data, 0o600))
			test(t, dir)
		})
	}
}

// render implements the part of kustomize that the manifests use, so that the tests run without that program.
func render(t *testing.T, dir string) object {
	t.Helper()
	all, k := object{}, read(t, dir, "kustomization.yaml")["Kustomization/"]
	for _, file := range list(k, "resources") {
		maps.Copy(all, read(t, dir, file))
	}
	for _, component := range list(k, "components") {
		dir := filepath.Join(dir, component.(string))
		for _, p := range list(read(t, dir, "kustomization.yaml")["Component/"], "patches") {
			for _, patch := range read(t, dir, get(p, "path")) {
				for id, o := range all {
					if isTarget(get(p, "target"), o) {
						all[id] = merge(o, object{"spec": get(patch, "spec")})
					}
				}
			}
		}
	}
	for _, labels := range list(k, "labels") {
		for id, o := range all {
			all[id] = merge(o, object{"metadata": object{"labels": get(labels, "pairs")}})
		}
	}
	return all
}

func isTarget(target, o any) bool {
	key, value, byLabel := strings.Cut(text(target, "labelSelector"), "=")
	return text(target, "kind") == text(o, "kind") &&
		(text(target, "name") == text(o, "metadata.name") || byLabel && selects(object{key: value}, get(o, "metadata.labels")))
}

// merge applies a strategic merge patch. Items of lists are matched by name, and the patch's items come first.
func merge(base, patch any) any {
	switch patch := patch.(type) {
	case object:
		old, _ := base.(object)
		merged := object{}
		maps.Copy(merged, old)
		for key, value := range patch {
			merged[key] = merge(old[key], value)
		}
		return merged
	case []any:
		old, _ := base.([]any)
		var merged []any
		for _, item := range patch {
			merged = append(merged, merge(named(old, text(item, "name")), item))
		}
		return append(merged, slices.DeleteFunc(slices.Clone(old), func(item any) bool { return named(patch, text(item, "name")) != nil })...)
	}
	return patch
}
