// Command generate records a release for the compatibility tests: it writes the release's directory
// under test/compat/testdata. It needs PostgreSQL. Run it from the repository root:
//
//	go run ./test/compat/generate --binary ./oncemq --release v0.6.0
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/oncemq/oncemq/test/compat"
)

// fixture is one archive of data directories.
type fixture struct {
	name   string
	nodes  int
	killed bool
}

var fixtures = []fixture{
	{"one-node-clean", 1, false},
	{"one-node-killed", 1, true},
	{"three-nodes-clean", 3, false},
	{"three-nodes-killed", 3, true},
}

func main() {
	binary := flag.String("binary", "", "the release's oncemq binary")
	release := flag.String("release", "", "the release's version, such as v0.2.0")
	docs := flag.String("docs", "docs", "the release's docs directory")
	flag.Parse()
	if *binary == "" || *release == "" || flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	if err := generate(*binary, *docs, filepath.Join("test", "compat", "testdata", *release)); err != nil {
		fmt.Fprintln(os.Stderr, "generate:", err)
		os.Exit(1)
	}
}

// generate creates the directory out, which must not exist, and removes it again on failure.
func generate(binary, docs, out string) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	if binary, err = filepath.Abs(binary); err != nil {
		return err
	}
	if err := os.Mkdir(out, 0o755); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.RemoveAll(out))
		}
	}()
	limits, err := compat.SettingLimits(docs)
	if err != nil {
		return err
	}
	for _, f := range fixtures {
		if err := f.write(ctx, binary, filepath.Join(out, f.name)); err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
	}
	surface, err := compat.Probe(ctx, binary, out)
	if err != nil {
		return err
	}
	return errors.Join(writeLines(filepath.Join(out, "limits.txt"), limits),
		writeLines(filepath.Join(out, "surface.txt"), surface))
}

// write runs the workload and writes base.tar.gz and base.json.
func (f fixture) write(ctx context.Context, binary, base string) error {
	dir, err := os.MkdirTemp("", "compat")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	manifest, err := runWorkload(ctx, binary, dir, f)
	if err != nil {
		return err
	}
	text, err := json.MarshalIndent(manifest, "", "\t")
	if err != nil {
		return err
	}
	// One line per batch or committed offset.
	text = offsetObject.ReplaceAllFunc(text, func(object []byte) []byte {
		return lineBreak.ReplaceAll(object, []byte(" "))
	})
	return errors.Join(os.WriteFile(base+".json", append(text, '\n'), 0o644),
		compat.Pack(base+".tar.gz", dir, manifest))
}

var (
	offsetObject = regexp.MustCompile(`\{\s+"offset":[^{}]*\}`)
	lineBreak    = regexp.MustCompile(`\n\t*`)
)

func writeLines(path string, lines []string) error {
	return os.WriteFile(path, []byte(strings.Join(lines, "\n")+"\n"), 0o644)
}
