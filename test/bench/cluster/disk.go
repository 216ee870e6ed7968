package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// rawFiles is how many files the bare disk gets, as many as there are replicas.
	rawFiles = nodes
	// rawFileMax is where a file is begun anew, as a segment is.
	maxRawFileSize = 1 << 30
)

// rawFile appends blocks to one file, each with an fdatasync of its own.
type rawFile struct {
	file vfs.File
	at   int64
}

func (f *rawFile) append(block []byte) error {
	if f.at+int64(len(block)) > maxRawFileSize {
		if err := f.file.Truncate(0); err != nil {
			return err
		}
		f.at = 0
	}
	if _, err := f.file.WriteAt(block, f.at); err != nil {
		return err
	}
	f.at += int64(len(block))
	return f.file.SyncData()
}

// rawRates writes three files for a while in each of the two ways. alone is the sum of the three files, together what each of
// them got, both in bytes a second.
func rawRates(ctx context.Context, dir string, block []byte, duration time.Duration) (independent, quorum float64, err error) {
	fs := vfs.OS()
	dir = filepath.Join(dir, "raw")
	if err := fs.MkdirAll(dir); err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	var files []*rawFile
	defer func() {
		for _, f := range files {
			err = errors.Join(err, f.file.Close())
		}
	}()
	for i := range rawFiles {
		file, err := fs.Create(filepath.Join(dir, fmt.Sprint(i)))
		if err != nil {
			return 0, 0, err
		}
		files = append(files, &rawFile{file: file})
	}
	if independent, err = writeIndependent(ctx, files, block, duration); err != nil {
		return 0, 0, err
	}
	quorum, err = writeQuorum(ctx, files, block, duration)
	return independent, quorum, err
}

// writeAlone writes all files at once, each by itself.
func writeIndependent(ctx context.Context, files []*rawFile, block []byte, duration time.Duration) (float64, error) {
	var running sync.WaitGroup
	failed := make([]error, len(files))
	written := make([]int, len(files))
	startedAt := time.Now()
	for i, f := range files {
		running.Go(func() {
			for time.Since(startedAt) < duration && failed[i] == nil && ctx.Err() == nil {
				failed[i] = f.append(block)
				written[i] += len(block)
			}
		})
	}
	running.Wait()
	took := time.Since(startedAt)
	total := 0
	for _, n := range written {
		total += n
	}
	return float64(total) / took.Seconds(), errors.Join(append(failed, ctx.Err())...)
}

// writeTogether has all files write the same blocks, a block as soon as most of them have the one before. The last may
// fall behind, as a slow replica does, but not by more than queued blocks.
func writeQuorum(ctx context.Context, files []*rawFile, block []byte, duration time.Duration) (float64, error) {
	const queued = 1024
	var running sync.WaitGroup
	blocks := make([]chan int, len(files))            // the numbers of the blocks that a file is to write
	synced := make(chan int, 2*len(files)*(queued+2)) // of each block that a file has; it never fills
	failed := make([]error, len(files))
	for i, f := range files {
		blocks[i] = make(chan int, queued)
		running.Go(func() {
			for number := range blocks[i] {
				if failed[i] == nil {
					failed[i] = f.append(block)
				}
				synced <- number
			}
		})
	}
	number := 0
	startedAt := time.Now()
	for ; time.Since(startedAt) < duration && ctx.Err() == nil; number++ {
		for _, b := range blocks {
			b <- number
		}
		for have := 0; have <= len(files)/2; {
			if <-synced == number {
				have++
			}
		}
	}
	took := time.Since(startedAt)
	for _, b := range blocks {
		close(b)
	}
	running.Wait()
	return float64(number*len(block)) / took.Seconds(), errors.Join(append(failed, ctx.Err())...)
}
