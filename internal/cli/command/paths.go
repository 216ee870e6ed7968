package command

import (
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strings"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// expandHome replaces a leading ~, ~USER or $HOME by the home directory. No shell does that in a
// file, in a variable or after --flag=. A path that exists as written is kept: release 0.1.0
// created such data directories, and a broker must not leave one for a new, empty cluster.
func expandHome(path string) (string, error) {
	first, rest, _ := strings.Cut(path, "/")
	if !strings.HasPrefix(first, "~") && first != "$HOME" && first != "${HOME}" || exists(path) {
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

// openPath opens a file that the user has named, for reading.
func openPath(path string) (*os.File, error) {
	path, err := expandHome(path)
	if err != nil {
		return nil, err
	}
	return os.Open(path)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// checkNotKafkaDirectory rejects a log directory of Kafka. A broker would start an empty cluster
// next to Kafka's files, which would look like the loss of all topics. A directory in which OnceMQ
// has already run is accepted.
func checkNotKafkaDirectory(dir string) error {
	if exists(filepath.Join(dir, "groups")) {
		return nil
	}
	for _, name := range []string{"meta.properties", "__cluster_metadata-0", "recovery-point-offset-checkpoint"} {
		if exists(filepath.Join(dir, name)) {
			return fmt.Errorf("%s is a Kafka data directory (it has %s), which OnceMQ cannot read; "+
				"set --data to another directory, and copy the topics with `oncemq consume` and `oncemq produce`", dir, name)
		}
	}
	return nil
}

// checkNoDataLeftBehind rejects dir if defaultDir, which may be "", is another directory and holds a
// node's data. The systemd unit of release 0.1.0 overrode "data" in the file, so after an upgrade
// that key may name a directory that the node never used.
func checkNoDataLeftBehind(dir, defaultDir string) error {
	defaultDir, err := expandHome(defaultDir)
	if err != nil || defaultDir == "" {
		return err
	}
	if isSameFile(dir, defaultDir) || bootstrap.IsEmpty(vfs.OS(), defaultDir) {
		return nil
	}
	return fmt.Errorf("cannot use %s while the default data directory %s holds a node's data; "+
		"move that data away, or remove this setting to use it", dir, defaultDir)
}

// isSameFile reports whether two paths are equal, or lead to the same existing file.
func isSameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return a == b || errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
