//go:build linux

package main

import (
	"crypto/rand"
	"errors"
	"sync"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// logBytes is the size of the file. The log then starts again at its beginning.
	logBytes = 64 << 20
	// frameBytes limits one write.
	frameBytes = 16 << 20
)

var errFrameFull = errors.New("too many bytes are waiting for the disk")

// writeAheadLog writes frames in the way of the broker's WAL. It is safe for concurrent use.
type writeAheadLog struct {
	file      vfs.File
	followers *followers

	mu       sync.Mutex
	next     []byte // the next frame
	appended int64  // batches so far

	writing sync.Mutex
	frame   []byte
	at      int64
	durable int64 // batches so far
	err     error
}

// createLog creates the file and writes all of it, since overwriting needs no metadata update.
func createLog(name string, f *followers) (*writeAheadLog, error) {
	file, err := vfs.OS().Create(name)
	if err != nil {
		return nil, err
	}
	file.BypassCache()
	l := &writeAheadLog{file: file, followers: f, next: vfs.AlignedBuffer(frameBytes)[:0], frame: vfs.AlignedBuffer(frameBytes)}
	rand.Read(l.frame) // a virtual disk may skip zeros
	for at := int64(0); at < logBytes; at += frameBytes {
		if err := vfs.WriteSynced(file, l.frame, at); err != nil {
			return nil, errors.Join(err, file.Close())
		}
	}
	return l, nil
}

// add copies a batch into the next frame, and returns its number for commit.
func (l *writeAheadLog) add(batch []byte) (int64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.next)+len(batch) > frameBytes {
		return 0, errFrameFull
	}
	l.next = append(l.next, batch...)
	l.appended++
	return l.appended, nil
}

// commit returns when the batches up to the given number are durable on a majority.
func (l *writeAheadLog) commit(number int64) error {
	if err := l.write(number); err != nil {
		return err
	}
	return l.followers.await(number)
}

// write sends and writes a frame, unless an earlier one had the given batch. A failure is final.
func (l *writeAheadLog) write(number int64) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	if l.err != nil || number <= l.durable {
		return l.err
	}
	l.mu.Lock()
	l.frame, l.next, l.durable = l.next, l.frame[:0], l.appended
	l.mu.Unlock()
	if l.err = l.followers.send(l.frame, l.durable); l.err != nil {
		return l.err
	}

	const block = vfs.DirectAlignment
	size := (len(l.frame) + block - 1) / block * block
	if l.at+int64(size) > logBytes {
		l.at = 0
	}
	l.err = vfs.WriteSynced(l.file, l.frame[:size], l.at)
	l.at += int64(size)
	return l.err
}
