package vfs

import (
	"errors"
	"io/fs"
	"os"
	"testing"
)

// A new file is accessible to the classes that may write to its directory, and never replaces a
// file.
func TestNewFileInheritsWritersOfDirectory(t *testing.T) {
	for dirMode, want := range map[fs.FileMode]fs.FileMode{0o700: 0o600, 0o755: 0o600, 0o770: 0o660, 0o777: 0o666} {
		dir := t.TempDir()
		if err := errors.Join(os.Chmod(dir, dirMode), os.WriteFile(dir+"/"+unownedName, []byte("left by a crash"), 0o600)); err != nil {
			t.Fatal(err)
		}
		f, err := ownerFS{}.Create(dir + "/a")
		if err == nil {
			err = f.Close()
		}
		if err != nil {
			t.Fatal(err)
		}
		if info, err := os.Stat(dir + "/a"); err != nil || info.Mode() != want || info.Size() != 0 {
			t.Errorf("directory %v: file = %+v, %v, want an empty one with mode %v", dirMode, info, err, want)
		}
		if _, err := (ownerFS{}).Create(dir + "/a"); !errors.Is(err, fs.ErrExist) {
			t.Errorf("second Create = %v, want fs.ErrExist", err)
		}
	}
}
