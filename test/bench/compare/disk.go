//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
)

// withScratchFile calls f with a new file in dir, and then removes the file.
func withScratchFile(dir string, f func(*os.File) error) error {
	file, err := os.CreateTemp(dir, "scratch-")
	if err != nil {
		return err
	}
	return errors.Join(f(file), file.Close(), os.Remove(file.Name()))
}

func writeDurably(file *os.File, block []byte, at int64) error {
	if _, err := file.WriteAt(block, at); err != nil {
		return err
	}
	return os.NewSyscallError("fdatasync", syscall.Fdatasync(int(file.Fd())))
}

// rawRate measures the disk's durable rate: concurrent appends to several files, with an fdatasync
// for each block.
func rawRate(ctx context.Context, dir string, files, blockBytes int, warmup, duration time.Duration) (sample, error) {
	block := make([]byte, blockBytes)
	rand.Read(block) // a virtual disk may skip zeros
	from := time.Now().Add(warmup)
	until := from.Add(duration)
	var written atomic.Int64
	var writers sync.WaitGroup
	errs := make([]error, files)
	for i := range files {
		writers.Go(func() {
			errs[i] = withScratchFile(dir, func(file *os.File) error {
				for at := int64(0); ctx.Err() == nil; at += int64(len(block)) {
					err := writeDurably(file, block, at)
					now := time.Now()
					if err != nil || now.After(until) {
						return err
					}
					if now.After(from) {
						written.Add(int64(len(block)))
					}
				}
				return ctx.Err()
			})
		})
	}
	writers.Wait()
	return sample{throughput: mebibytes(written.Load()) / duration.Seconds()}, errors.Join(errs...)
}

// rawSyncTime returns the median time to overwrite one block durably, in milliseconds.
func rawSyncTime(dir string) (float64, error) {
	var times []float64
	err := withScratchFile(dir, func(file *os.File) error {
		for range 51 {
			started := time.Now()
			if err := writeDurably(file, make([]byte, 4<<10), 0); err != nil {
				return err
			}
			times = append(times, millis(time.Since(started)))
		}
		return nil
	})
	return median(times), err
}

// evictFromCache evicts the files below dir from the page cache. They may be deleted meanwhile.
func evictFromCache(dir string) error {
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			err = evictFile(path)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
}

func evictFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	if err := f.Sync(); err != nil { // dirty pages are not evicted
		return err
	}
	return os.NewSyscallError("fadvise", unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
}

// withRules applies rules while f runs. It returns the number of operations that each matched, and
// for how long all of them were held in total.
func withRules(disk *faultdisk.Remote, rules []faultdisk.Rule, f func() error) (hits []int64, held time.Duration, err error) {
	var ids []faultdisk.RuleID
	for _, rule := range rules {
		id, err := disk.Add(rule)
		if err != nil {
			return nil, 0, err
		}
		ids = append(ids, id)
	}
	failure := f()
	stats, err := disk.Stats()
	for _, id := range ids {
		hits, held = append(hits, stats.Hits[id]), held+stats.Held[id]
		err = errors.Join(err, disk.Remove(id))
	}
	return hits, held, errors.Join(failure, err)
}
