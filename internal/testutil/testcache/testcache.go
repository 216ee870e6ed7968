// Package testcache tells Go's test cache about the programs that a test builds.
//
// `go test` reuses a result until the test binary changes, or a file of the module that the test
// process has opened. It does not see what a child process reads. A test that builds the broker
// without importing it would therefore pass from the cache after the broker has been broken.
package testcache

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// sourcesFormat makes `go list` print the go.mod and the directories of a package of this module.
// The directory of an embedded file is printed as FILE/.., because templates cannot split a path.
const sourcesFormat = `{{if and .Module .Module.Main}}{{.Module.GoMod}}
{{.Dir}}{{range .EmbedFiles}}
{{$.Dir}}/{{.}}/..{{end}}{{end}}`

// DependOn makes the running test's result depend on the sources of packages of this module, and of
// all that they import. The arguments are those of `go list`, such as -test and an import path.
// Call it from a test, because Go records nothing while TestMain sets up.
func DependOn(ctx context.Context, args ...string) error {
	var stderr strings.Builder
	list := exec.CommandContext(ctx, "go", append([]string{"list", "-deps", "-f", sourcesFormat}, args...)...)
	list.Stderr = &stderr
	paths, err := list.Output()
	if err != nil {
		return fmt.Errorf("list sources: %w\n%s", err, &stderr)
	}

	// For an opened directory, Go records the name, size and modification time of each entry, so it
	// also notices a new file.
	for path := range strings.Lines(string(paths)) {
		file, err := os.Open(filepath.Clean(strings.TrimSuffix(path, "\n")))
		if err == nil {
			err = file.Close()
		}
		if err != nil {
			return fmt.Errorf("open sources: %w", err)
		}
	}
	return nil
}
