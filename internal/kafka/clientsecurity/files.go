package clientsecurity

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/base/textfile"
)

// pemBytesMax limits a file of certificates. A system's bundle has about 200 KiB.
const pemBytesMax = 4 << 20

// open opens a file that a property names. Its error omits the path, which may be a secret that was
// given in place of its file.
func open(path string) (*os.File, error) {
	f, err := os.Open(path)
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		if err = fmt.Errorf("cannot open the file: %w", pathErr.Err); errors.Is(err, fs.ErrNotExist) && !filepath.IsAbs(path) {
			err = fmt.Errorf("%w (a relative path starts at the working directory)", err)
		}
	}
	return f, err
}

func readFile(path string) ([]byte, error) {
	f, err := open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return textfile.ReadAll(f, pemBytesMax)
}

func readSecret(path string) (secret.Value, error) {
	f, err := open(path)
	if err != nil {
		return secret.Value{}, err
	}
	defer f.Close()
	return secret.Read(f)
}
