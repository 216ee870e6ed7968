package bootstrap

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// CheckClusterID returns an error unless name is a cluster ID as FormatClusterID prints it.
func CheckClusterID(name string) error {
	id, err := base64.RawURLEncoding.DecodeString(name)
	if err != nil || len(id) != 16 || FormatClusterID([16]byte(id)) != name {
		return fmt.Errorf("invalid cluster id %q: must be the 22 characters that the broker logs at startup", name)
	}
	return nil
}

// ReadClusterID returns the cluster ID in the identity file, or zero if there is no such
// file or no cluster yet. It changes nothing. Errors are those of OpenIdentity.
func ReadClusterID(fsys vfs.FS, dir string) ([16]byte, error) {
	record, err := readIdentity(fsys, dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return [16]byte{}, nil
	case err != nil:
		return [16]byte{}, err
	}
	return record.Cluster, nil
}
