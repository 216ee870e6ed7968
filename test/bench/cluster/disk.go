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
	// rawFiles is the number of files in the raw disk measurement, one per replica.
	rawFiles = nodes
	// maxRawFileSize is the size at which a file starts over, like a segment roll.
	maxRawFileSize = 1 << 30
)

// rawFile appends blocks to a file, with one fdatasync each.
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

// rawRates measures both raw disk modes for duration each. independent is the sum over the three
// files and quorum the rate per file, both in bytes per second.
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

// writeIndependent writes all files concurrently and independently.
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

// writeQuorum writes the same blocks to all files, starting each block once a majority has synced
// the previous one. Like a slow replica, the last file may lag, by at most queued blocks.
func writeQuorum(ctx context.Context, files []*rawFile, block []byte, duration time.Duration) (float64, error) {
	const queued = 1024
	var running sync.WaitGroup
	blocks := make([]chan int, len(files)) // block numbers to write, per file
	// one block number per synced block and file; never fills up
	synced := make(chan int, 2*len(files)*(queued+2))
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
