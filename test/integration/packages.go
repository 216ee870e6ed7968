package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
)

// cacheSafe names the packages that import os/exec although the test cache knows all inputs of
// their programs. Those are the test binary itself, the go command, and brokers that testcache
// tracks.
var cacheSafe = []string{"brokerproc", "crashtest", "docgen", "testcache"}

// goPackage is a package of the module, as `go list` describes it with the tag.
type goPackage struct {
	ImportPath, Dir                    string
	Module                             struct{ Path string }
	GoFiles, TestGoFiles, XTestGoFiles []string
	Imports, TestImports, XTestImports []string

	// untagged has the test files that are built without the tag.
	untagged []string
}

// listPackages returns the packages of the module in dir, by import path.
func listPackages(ctx context.Context, dir string) (map[string]*goPackage, error) {
	without, err := goList(ctx, dir, "")
	if err != nil {
		return nil, err
	}
	packages, err := goList(ctx, dir, "integration")
	if err != nil {
		return nil, err
	}

	for name, p := range packages {
		plain := without[name]
		if plain == nil { // all of its files have the tag
			plain = new(goPackage)
		}
		p.untagged = plain.testFiles()

		// affectedTests reads only test files, so it would miss a difference in any other.
		differs := !slices.Equal(p.GoFiles, plain.GoFiles) && path.Base(name) != sizePackage
		if differs || slices.ContainsFunc(p.Imports, isSizePackage) {
			return nil, fmt.Errorf("%s: only test files may have the tag integration or import %s", name, sizePackage)
		}
	}
	return packages, nil
}

func goList(ctx context.Context, dir, tags string) (map[string]*goPackage, error) {
	list := exec.CommandContext(ctx, "go", "list", "-json", "-tags", tags, "./...")
	list.Dir = dir
	list.Stderr = os.Stderr
	output, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("list packages: %w", err)
	}

	packages := make(map[string]*goPackage)
	for decoder := json.NewDecoder(bytes.NewReader(output)); decoder.More(); {
		p := new(goPackage)
		if err := decoder.Decode(p); err != nil {
			return nil, fmt.Errorf("list packages: %w", err)
		}
		packages[p.ImportPath] = p
	}
	return packages, nil
}

func sortedPackages(packages map[string]*goPackage) []*goPackage {
	return slices.SortedFunc(maps.Values(packages), func(a, b *goPackage) int {
		return strings.Compare(a.ImportPath, b.ImportPath)
	})
}

func (p *goPackage) relativeDir() string { return strings.TrimPrefix(p.ImportPath, p.Module.Path+"/") }

func (p *goPackage) testFiles() []string { return slices.Concat(p.TestGoFiles, p.XTestGoFiles) }

// startsPrograms reports whether the package's tests, or a package of the module that they import,
// can start a program whose inputs the test cache does not know.
func (p *goPackage) startsPrograms(packages map[string]*goPackage) bool {
	seen := make(map[string]bool)
	pending := slices.Concat(p.Imports, p.TestImports, p.XTestImports)
	for len(pending) > 0 {
		name := pending[0]
		pending = pending[1:]
		if name == "os/exec" {
			return true
		}

		if imported := packages[name]; imported != nil && !seen[name] && !slices.Contains(cacheSafe, path.Base(name)) {
			seen[name] = true
			pending = append(pending, imported.Imports...)
		}
	}
	return false
}
