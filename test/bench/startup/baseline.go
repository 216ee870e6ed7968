package main

import (
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// startupFiles returns the files that startup must read: each Raft group's newest snapshot and the
// segments from there on. Both are named after their first index.
func startupFiles(data string) (files []string, err error) {
	groups, err := filepath.Glob(filepath.Join(data, "groups", "*"))
	if err != nil {
		return nil, err
	}
	for _, group := range groups {
		snapshots, err := filepath.Glob(filepath.Join(group, "*.base"))
		if err != nil || len(snapshots) == 0 {
			return nil, fmt.Errorf("find snapshots in %s: %d found, %w", group, len(snapshots), err)
		}
		newest := snapshots[len(snapshots)-1] // Glob sorts
		files = append(files, newest)
		segments, err := filepath.Glob(filepath.Join(group, "*.log"))
		if err != nil {
			return nil, err
		}
		first := newest[:len(newest)-len(".base")]
		for _, s := range segments {
			if s[:len(s)-len(".log")] >= first {
				files = append(files, s)
			}
		}
	}
	return files, nil
}

// readFiles reads and checksums the files, and returns their total size in bytes.
func readFiles(files []string) (size int64, err error) {
	buf := make([]byte, 1<<20)
	for _, name := range files {
		n, err := checksum(name, buf)
		if err != nil {
			return 0, err
		}
		size += n
	}
	return size, nil
}

func checksum(name string, buf []byte) (size int64, err error) {
	f, err := os.Open(name)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }()
	sum := uint32(0)
	for {
		n, err := f.Read(buf)
		sum = crc32.Update(sum, castagnoli, buf[:n])
		size += int64(n)
		if err == io.EOF {
			return size, nil
		}
		if err != nil {
			return 0, err
		}
	}
}

// evictCache evicts the data directory from the page cache if --cold is set.
func (n *node) evictCache() error {
	if !n.cfg.cold {
		return nil
	}
	return filepath.WalkDir(n.data, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }()
		if err := f.Sync(); err != nil { // dirty pages are not evicted
			return err
		}
		return dropCache(f)
	})
}
