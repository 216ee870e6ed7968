package cmdutil

import (
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strings"

	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// ExpandHome replaces a leading ~, ~USER or $HOME by the home directory. No shell does that in a
// file, in a variable or after --flag=. A path that exists as written is kept: it may be a data
// directory, which a broker must not leave for a new, empty cluster.
func ExpandHome(path string) (string, error) {
	first, rest, _ := strings.Cut(path, "/")
	if !strings.HasPrefix(first, "~") && first != "$HOME" && first != "${HOME}" || Exists(path) {
		return path, nil
	}
	if name := strings.TrimPrefix(first, "~"); name != "" && name != first {
		account, err := user.Lookup(name)
		if err != nil {
			return path, nil // an ordinary name, as in a shell
		}
		return filepath.Join(account.HomeDir, rest), nil
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "", fmt.Errorf("expand %q: %w", path, err)
	}
	return filepath.Join(home, rest), nil
}

// OpenPath opens a file that the user has named, for reading.
func OpenPath(path string) (*os.File, error) {
	path, err := ExpandHome(path)
	if err != nil {
		return nil, err
	}
	return os.Open(path)
}

// ReadPath returns the content of a file that the user has named, if it has at most bytesMax bytes.
func ReadPath(path string, bytesMax int) ([]byte, error) {
	f, err := OpenPath(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return textfile.ReadAll(f, bytesMax)
}

// Exists reports whether a file, directory or symbolic link is known to be at path.
func Exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// AbsolutePath applies ExpandHome and makes the result absolute.
func AbsolutePath(path string) (string, error) {
	path, err := ExpandHome(path)
	if err != nil {
		return "", err
	}
	return filepath.Abs(path)
}

// MakePathsAbsolute lets a profile work in any directory.
func MakePathsAbsolute(properties map[string]string) (err error) {
	for name, value := range properties {
		if !clientsecurity.NamesFile(name, value) {
			continue
		}
		if value, err = ExpandHome(value); err == nil {
			properties[name], err = filepath.Abs(value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
