// Package testcache tells Go's test cache about the programs that a test builds.
//
// `go test` reuses a result until an imported package changes, or a file of the module that the test
// process has opened. It does not see what a child process reads. A test that builds the broker
// without importing it would therefore pass from the cache after the broker has been broken.
package testcache

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// sourcesFormat makes `go list` print what a package of this module is built from.
const sourcesFormat = `{{if and .Module .Module.Main}}{{.Module.GoMod}}
{{.Dir}}{{range .EmbedFiles}}
{{$.Dir}}/{{.}}{{end}}{{end}}`

// DependOn makes the running test's result depend on the sources of a package of this module, and of
// all that it imports. The arguments are those of `go list`, such as -test and an import path.
// Call it from a test, because Go records nothing while TestMain sets up.
func DependOn(ctx context.Context, args ...string) error {
	var stderr strings.Builder
	list := exec.CommandContext(ctx, "go", append([]string{"list", "-deps", "-f", sourcesFormat}, args...)...)
	list.Stderr = &stderr
	paths, err := list.Output()
	if err != nil {
		return fmt.Errorf("list sources: %w\n%s", err, &stderr)
	}

	// For an opened directory, Go records the name, size and modification time of each entry.
	for path := range strings.Lines(string(paths)) {
		file, err := os.Open(strings.TrimSuffix(path, "\n"))
		if err == nil {
			err = file.Close()
		}
		if err != nil {
			return fmt.Errorf("open sources: %w", err)
		}
	}
	return nil
}
