package pgtest

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
)

// installDirs are where Debian and Homebrew put programs that are not on PATH.
var installDirs = []string{
	"/usr/lib/postgresql/*/bin",
	"/opt/homebrew/opt/postgresql@*/bin",
	"/usr/local/opt/postgresql@*/bin",
	"/usr/sbin",
}

// Program returns the path of pgbouncer or of one of PostgreSQL's programs, such as psql. The
// latter all come from the directory of initdb, so that their versions match.
func Program(name string) (string, error) {
	if name == "pgbouncer" {
		return find(name)
	}

	initdb, err := find("initdb")
	if err != nil {
		return "", err
	}
	return filepath.Join(filepath.Dir(initdb), name), nil
}

func find(name string) (string, error) {
	if path, err := exec.LookPath(name); err == nil {
		return filepath.EvalSymlinks(path)
	}

	for _, dir := range installDirs {
		if paths, _ := filepath.Glob(filepath.Join(dir, name)); len(paths) > 0 {
			return slices.Max(paths), nil
		}
	}
	return "", fmt.Errorf("%s is not installed: run test/install-tools postgres", name)
}
