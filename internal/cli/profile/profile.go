// Package profile stores named connections, each as a client properties file that only its owner
// can read. A change replaces a whole file, so concurrent commands see the old or the new one.
package profile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// BytesMax limits a client properties file, which may hold certificates.
const BytesMax = 1 << 20

const (
	suffix       = ".properties"
	currentFile  = "current"
	nameBytesMax = 64
)

// Store is the path of a directory of profiles, which need not exist. The empty Store, of a user
// without a home directory, has no profiles and takes none.
type Store string

// CheckName rejects a name that is not safe as a file name.
func CheckName(name string) error {
	const characters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"
	if name == "" || len(name) > nameBytesMax || strings.Trim(name, characters) != "" || name[0] == '.' || name[0] == '-' {
		return fmt.Errorf("invalid profile name %q: must be 1 to %d letters, digits, '.', '_' or '-', and not start with '.' or '-'", name, nameBytesMax)
	}
	return nil
}

// Path returns the file of a profile.
func (s Store) Path(name string) string { return filepath.Join(string(s), name+suffix) }

// Names returns the names of all profiles, sorted.
func (s Store) Names() (names []string, err error) {
	entries, err := os.ReadDir(string(s))
	for _, entry := range entries {
		if name, ok := strings.CutSuffix(entry.Name(), suffix); ok && CheckName(name) == nil {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return names, err
}

// Read returns the content of a profile.
func (s Store) Read(name string) ([]byte, error) {
	if err := CheckName(name); err != nil {
		return nil, err
	}
	data, err := s.read(name + suffix)
	if errors.Is(err, fs.ErrNotExist) {
		names, _ := s.Names()
		return nil, fmt.Errorf("profile %s does not exist%s (see `oncemq profile list`)", name, settings.Suggest(name, names))
	}
	return data, err
}

func (s Store) read(file string) ([]byte, error) {
	if s == "" {
		return nil, fs.ErrNotExist
	}
	f, err := os.Open(filepath.Join(string(s), file))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := textfile.ReadAll(f, BytesMax)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.Name(), err)
	}
	return data, nil
}

// Brokers returns the addresses in a profile, or none if it cannot be read. Unlike a command that
// uses the profile, it opens none of the files that the profile names.
func (s Store) Brokers(name string) []string {
	data, _ := s.Read(name)
	properties, _ := textfile.ParseProperties(data)
	list, protocol := "", clientsecurity.Plaintext
	for _, p := range properties {
		switch p.Name {
		case "bootstrap.servers", "metadata.broker.list":
			list = p.Value
		case "security.protocol":
			protocol, _ = clientsecurity.ParseProtocol(strings.TrimSpace(p.Value))
		}
	}
	brokers, _ := producerconfig.ParseBrokerList(list, protocol)
	return brokers
}

// Write saves a profile. Unless replace is set, it fails if the profile exists.
func (s Store) Write(name string, properties map[string]string, replace bool) error {
	if err := CheckName(name); err != nil {
		return err
	}
	err := s.write(name+suffix, textfile.FormatProperties(properties), replace)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("profile %s already exists: choose another name, or run `oncemq profile delete %[1]s`", name)
	}
	return err
}

func (s Store) write(file string, data []byte, replace bool) error {
	if s == "" {
		return errors.New("no directory for profiles: set HOME or XDG_CONFIG_HOME")
	}
	if err := os.MkdirAll(string(s), 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(string(s), ".new-") // has mode 0600
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.Write(data)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	publish := os.Link // fails if the file exists
	if replace {
		publish = os.Rename
	}
	if err := publish(f.Name(), filepath.Join(string(s), file)); err != nil {
		return err
	}
	// The profile may have the only copy of a generated password.
	dir, err := os.Open(string(s))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// Delete removes a profile. If it is the current one, none is current afterwards.
func (s Store) Delete(name string) error {
	if _, err := s.Read(name); err != nil {
		return err
	}
	if s.Current() == name {
		if err := s.ClearCurrent(); err != nil {
			return err
		}
	}
	return os.Remove(s.Path(name))
}

// Current returns the name that Use has saved, or "". An unreadable directory, such as another
// user's under sudo, has no current profile.
func (s Store) Current() string {
	data, _ := s.read(currentFile)
	data, _ = textfile.Decode(data)
	return strings.TrimSpace(string(data))
}

// Use makes an existing profile the current one.
func (s Store) Use(name string) error {
	if _, err := s.Read(name); err != nil {
		return err
	}
	return s.write(currentFile, []byte(name+"\n"), true)
}

// ClearCurrent undoes Use.
func (s Store) ClearCurrent() error {
	if s.Current() == "" {
		return nil
	}
	return os.Remove(filepath.Join(string(s), currentFile))
}
