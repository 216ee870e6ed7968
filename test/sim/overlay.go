package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// edit replaces a source fragment that must occur exactly once in its file. Fragments are short and
// contain no comments or messages, so that rewording does not break them.
type edit struct{ old, new string }

// overlay holds edits by file, relative to the repository root. The files are never changed.
type overlay map[string][]edit

// apply returns the edited text of each file.
func (o overlay) apply(root string) (map[string]string, error) {
	texts := map[string]string{}
	for file, edits := range o {
		source, err := os.ReadFile(filepath.Join(root, file))
		if err != nil {
			return nil, err
		}
		text := string(source)
		for _, e := range edits {
			if n := strings.Count(text, e.old); n != 1 {
				return nil, fmt.Errorf("%s: found %d occurrences of %q, want 1", file, n, e.old)
			}
			text = strings.Replace(text, e.old, e.new, 1)
		}
		texts[file] = text
	}
	return texts, nil
}

// build compiles a simulation with the edits into the directory tmp and returns the binary's path.
func (o overlay) build(ctx context.Context, simulation, tmp string) (string, error) {
	texts, err := o.apply(".")
	if err != nil {
		return "", err
	}
	replace := map[string]string{}
	for file, text := range texts {
		replace[file] = filepath.Join(tmp, fmt.Sprintf("changed%d.go", len(replace)))
		if err := os.WriteFile(replace[file], []byte(text), 0o644); err != nil {
			return "", err
		}
	}
	content, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	name, binary := filepath.Join(tmp, "overlay.json"), filepath.Join(tmp, "sim.test")
	if err := os.WriteFile(name, content, 0o644); err != nil {
		return "", err
	}
	return binary, build(ctx, simulation, binary, "-overlay", name)
}
