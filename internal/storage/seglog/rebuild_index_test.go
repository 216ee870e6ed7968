package seglog

import (
	"bytes"
	"fmt"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// An index file holds nothing that its segment lacks, so an unreadable one is rebuilt.
func TestOpenSurvivesUnreadableIndex(t *testing.T) {
	for _, name := range []string{"00000000000000000002.idx", "00000000000000000010.idx", "00000000000000000018.idx"} {
		for _, from := range []raftid.Index{0, 18} {
			s := newStoredLog(t)
			cfg := s.cfg
			cfg.FS = errfs.Wrap(s.disk, errfs.PathSuffix(name, errfs.On(errfs.OpRead, errfs.Fail(syscall.EIO))))
			l, _, err := Open(cfg, OpenOptions{RecoveryPoint: s.point, From: from, SameBoot: true})
			if err != nil {
				t.Errorf("%s, from %d: %v", name, from, err)
				continue
			}
			must(t, l.Close())
		}
	}
}

// One field of one record in an older index is corrupt and the segment is intact. The first read
// that hits it rebuilds the index and returns the stored data.
func TestReadsRebuildCorruptIndex(t *testing.T) {
	s := newStoredLog(t)
	right := batchesOf(s.entries)
	ways := map[string]func(l *Log) error{
		"fetch": func(l *Log) error { return fetchAll(l, right) },
		"entry": func(l *Log) error {
			for i := range s.entries {
				e, err := l.Entry(raftid.Index(i) + 2)
				if err != nil || !equal(e, s.entries[i]) {
					return fmt.Errorf("entry %d: %+v, %w", i+2, e, err)
				}
			}
			return nil
		},
		"term": func(l *Log) error {
			for i, e := range s.entries {
				if term, err := l.Term(raftid.Index(i) + 2); err != nil || term != e.Term {
					return fmt.Errorf("entry %d: term %d, %w", i+2, term, err)
				}
			}
			return nil
		},
		"time": func(l *Log) error { return findAllTimes(l, s.entries) },
	}
	for _, name := range storedNames[:2] {
		name += indexSuffix
		content := s.file(t, name)
		for at := 0; at < len(content); at += byteStride() {
			if at%recordSize >= 21 && at%recordSize < 24 {
				continue // padding
			}
			for _, flip := range []byte{1, 0x40, content[at]} {
				changed := bytes.Clone(content)
				changed[at] ^= flip
				for way, reads := range ways {
					if at%recordSize >= 24 && way != "time" {
						continue // only time lookups use the timestamp
					}
					once := s.with(t, name, changed)
					l, report, err := Open(once.cfg, OpenOptions{RecoveryPoint: s.point, From: 18, SameBoot: true})
					must(t, err)
					if err := reads(l); err != nil {
						t.Fatalf("byte %d of %s ^ %x, %s, rebuilt %v: %v", at, name, flip, way, report.RebuiltIndexes, err)
					}
					must(t, l.Close())
				}
			}
		}
	}
}

// findAllTimes checks FindTime for each stored timestamp, and NewestTime, over various offset
// ranges.
func findAllTimes(l *Log, entries []Entry) error {
	limit := l.NextOffset()
	for i, e := range entries {
		h, _ := batch.ParseHeader(e.Data)
		if e.Kind != KindBatch {
			continue
		}
		if i%2 == 1 {
			limit = h.NextOffset()
		}
		for offset := l.FirstOffset(); offset < limit; offset += 3 {
			want, wantNewest := findTimeLinear(entries, offset, limit, h.MaxTimestamp)
			found, err := l.FindTime(offset, limit, h.MaxTimestamp)
			newest, failed := l.NewestTime(offset, limit)
			if err != nil || failed != nil || found != want || newest != wantNewest {
				return fmt.Errorf("timestamp %d from offset %d: FindTime = %d, %w, want %d; NewestTime = %d, %w, want %d",
					h.MaxTimestamp, offset, found, err, want, newest, failed, wantNewest)
			}
		}
	}
	return nil
}

// fetchAll reads the batches at each offset, as consumers do.
func fetchAll(l *Log, right storedBatches) error {
	for offset := l.FirstOffset(); offset < l.NextOffset(); offset++ {
		for _, bytesMax := range []int{1, 300} {
			ranges, err := l.Locate(offset, l.NextOffset(), bytesMax, true, nil)
			var b []byte
			if err == nil {
				b, err = l.Read(nil, ranges)
			}
			if err != nil || !right.validResponse(offset, b) {
				return fmt.Errorf("offset %d, at most %d bytes: %x, %w", offset, bytesMax, b, err)
			}
		}
	}
	return nil
}

// Every record of the indexes is corrupt in a different byte.
func TestConcurrentReadsRebuildCorruptIndex(t *testing.T) {
	s := newStoredLog(t)
	right := batchesOf(s.entries)
	l, _ := open(t, s.cfg, OpenOptions{RecoveryPoint: s.point})
	for _, name := range storedNames[:2] {
		file, err := s.disk.Open(filepath.Join(testDir, name+indexSuffix))
		must(t, err)
		for at := range 8 {
			_, err = file.WriteAt([]byte{0x55}, int64(at*recordSize+at%8+8))
			must(t, err)
		}
		must(t, file.Close())
	}
	errs := make(chan error)
	for range 4 {
		go func() { errs <- fetchAll(l, right) }()
	}
	for range 4 {
		must(t, <-errs)
	}
	must(t, l.Close())
}

func TestCorruptSegmentIsRescannedOnce(t *testing.T) {
	s := newStoredLog(t)
	name, reads := storedNames[0]+logSuffix, 0
	content := s.file(t, name)
	content[headerSize+200] ^= 1
	s = s.with(t, name, content)
	cfg := s.cfg
	cfg.FS = errfs.Wrap(s.disk, vfstest.Injector(func(op errfs.Op) error {
		if op.Kind == errfs.OpRead && filepath.Base(op.Path) == name {
			reads++
		}
		return nil
	}))
	l, _, err := Open(cfg, OpenOptions{RecoveryPoint: s.point, From: 18, SameBoot: true})
	must(t, err)
	counts := map[int]int{}
	for range 20 {
		failed := 0
		reads = 0
		for i := raftid.Index(2); i < 10; i++ {
			if _, err := l.Entry(i); err != nil {
				checkCorruption(t, err, testDir)
				failed++
			}
		}
		if failed != 1 {
			t.Fatalf("unreadable entries = %d, want 1", failed)
		}
		counts[reads]++
	}
	if counts[9] != 19 { // eight entries, and one retry of the corrupt one
		t.Errorf("rounds by number of segment reads = %v, want 19 rounds of 9", counts)
	}
	must(t, l.Close())
}
