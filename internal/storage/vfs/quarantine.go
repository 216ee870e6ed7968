package vfs

import (
	"fmt"
	"path/filepath"
	"slices"
)

// QuarantineSuffix ends the name of a corrupt file that is kept only for the operator.
const QuarantineSuffix = ".bad"

// QuarantineName returns an unused name for keeping the file name, so that no earlier quarantine file
// is replaced. It is name + ".bad", or else name + ".1.bad" and so on.
func QuarantineName(fsys FS, name string) (string, error) {
	taken, err := fsys.List(filepath.Dir(name))
	if err != nil {
		return "", err
	}

	unused := name + QuarantineSuffix
	for n := 1; slices.Contains(taken, filepath.Base(unused)); n++ {
		unused = fmt.Sprintf("%s.%d%s", name, n, QuarantineSuffix)
	}
	return unused, nil
}

// Quarantine renames a file to its QuarantineName. The caller must sync the directory.
func Quarantine(fsys FS, name string) error {
	unused, err := QuarantineName(fsys, name)
	if err != nil {
		return err
	}
	return fsys.Rename(name, unused)
}
