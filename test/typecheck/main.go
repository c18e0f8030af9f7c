// Command typecheck reports whether packages would compile for another operating system:
//
//	go run ./test/typecheck windows . ./kinds
//
// It reads only the declarations of dependencies, where go build and go vet compile all of them for each system.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"log"
	"os"
	"os/exec"
	"path/filepath"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) < 3 {
		log.Fatal("usage: typecheck GOOS PACKAGE...")
	}
	if err := checkPackages(os.Args[1], os.Args[2:]); err != nil {
		log.Fatal(err)
	}
}

// listedPackage is an entry in the output of go list.
type listedPackage struct {
	ImportPath, Dir string
	GoFiles         []string
	ImportMap       map[string]string // for the packages that the standard library vendors
	Module          struct{ Main bool }

	checked map[string]*types.Package // by import path; shared by all entries
}

func checkPackages(goos string, patterns []string) error {
	list := exec.Command("go", append([]string{"list", "-deps", "-json=ImportPath,Dir,GoFiles,ImportMap,Module"}, patterns...)...)
	list.Env, list.Stderr = append(os.Environ(), "GOOS="+goos, "CGO_ENABLED=0"), os.Stderr
	out, err := list.Output()
	if err != nil {
		return fmt.Errorf("list packages: %w", err)
	}
	positions, checked := token.NewFileSet(), map[string]*types.Package{"unsafe": types.Unsafe}
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); { // dependencies come first
		p := listedPackage{checked: checked}
		if err := decoder.Decode(&p); err != nil {
			return fmt.Errorf("read the list of packages: %w", err)
		}
		if checked[p.ImportPath] == nil {
			checked[p.ImportPath], err = p.checkTypes(positions)
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (p listedPackage) checkTypes(positions *token.FileSet) (*types.Package, error) {
	var files []*ast.File
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(positions, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	var errs []error
	config := types.Config{Importer: p, IgnoreFuncBodies: !p.Module.Main, Error: func(err error) { errs = append(errs, err) }}
	result, _ := config.Check(p.ImportPath, positions, files, nil) // the error is in errs
	return result, errors.Join(errs...)
}

// Import implements types.Importer.
func (p listedPackage) Import(path string) (*types.Package, error) {
	if vendored, ok := p.ImportMap[path]; ok {
		path = vendored
	}
	return p.checked[path], nil
}
