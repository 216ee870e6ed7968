// Package planted builds the broker with a planted bug, which a chaos test must then find. The
// source files are never changed. The working directory must be the repository's root.
package planted

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Edit replaces a source fragment that must occur exactly once in its file.
type Edit struct{ File, Old, New string }

// Bug has at most one edit for each file.
type Bug []Edit

// Build builds the binary with the bug into dir, and returns its path.
func (b Bug) Build(ctx context.Context, dir string) (string, error) {
	overlay, err := b.WriteOverlay(dir)
	if err != nil {
		return "", err
	}

	binary := filepath.Join(dir, "oncemq")
	if out, err := exec.CommandContext(ctx, "go", "build", "-overlay", overlay, "-o", binary, "./cmd/oncemq").CombinedOutput(); err != nil {
		return "", fmt.Errorf("build binary: %w\n%s", err, out)
	}
	return binary, nil
}

// WriteOverlay puts the edited files into dir, and returns the path for `go build -overlay`.
func (b Bug) WriteOverlay(dir string) (string, error) {
	replace := map[string]string{}
	for i, edit := range b {
		source, err := os.ReadFile(edit.File)
		if err != nil {
			return "", err
		}
		if n := strings.Count(string(source), edit.Old); n != 1 {
			return "", fmt.Errorf("%s: found %d occurrences of %q, want 1", edit.File, n, edit.Old)
		}

		replace[edit.File] = filepath.Join(dir, fmt.Sprintf("edited%d.go", i))
		edited := strings.Replace(string(source), edit.Old, edit.New, 1)
		if err := os.WriteFile(replace[edit.File], []byte(edited), 0o644); err != nil {
			return "", err
		}
	}

	overlay := filepath.Join(dir, "overlay.json")
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	return overlay, os.WriteFile(overlay, text, 0o644)
}
