package compat

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
)

// Pack writes the directories of a manifest under dir to a tar.gz file. It keeps names and contents,
// but no owners or times.
func Pack(archive, dir string, m *Manifest) error {
	var packed bytes.Buffer
	zw := gzip.NewWriter(&packed)
	tw := tar.NewWriter(zw)
	fsys := os.DirFS(dir)
	add := func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			return tw.WriteHeader(&tar.Header{Name: name + "/", Mode: 0o700, Typeflag: tar.TypeDir})
		}
		content, err := fs.ReadFile(fsys, name)
		if err != nil {
			return err
		}
		if err := tw.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(content))}); err != nil {
			return err
		}
		_, err = tw.Write(content)
		return err
	}
	var errs []error
	for node := range m.Nodes {
		errs = append(errs, fs.WalkDir(fsys, NodeDir(node), add))
	}
	if m.HasBackup {
		errs = append(errs, fs.WalkDir(fsys, BackupDir, add))
	}
	if err := errors.Join(append(errs, tw.Close(), zw.Close())...); err != nil {
		return fmt.Errorf("pack %s: %w", archive, err)
	}
	return os.WriteFile(archive, packed.Bytes(), 0o644)
}

// Unpack extracts an archive written by Pack into dir, which must exist.
func Unpack(archive, dir string) error {
	packed, err := os.ReadFile(archive)
	if err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	zr, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return fmt.Errorf("unpack %s: %w", archive, err)
	}
	for tr := tar.NewReader(zr); err == nil; {
		err = unpackNext(tr, root)
	}
	if !errors.Is(err, io.EOF) {
		return fmt.Errorf("unpack %s: %w", archive, err)
	}
	return nil
}

// unpackNext extracts one file or directory. It returns io.EOF at the end of the archive.
func unpackNext(tr *tar.Reader, root *os.Root) error {
	h, err := tr.Next()
	if err != nil {
		return err
	}
	if h.Typeflag == tar.TypeDir {
		return root.Mkdir(path.Clean(h.Name), 0o700)
	}
	content, err := io.ReadAll(tr)
	if err != nil {
		return err
	}
	return root.WriteFile(h.Name, content, 0o600)
}
