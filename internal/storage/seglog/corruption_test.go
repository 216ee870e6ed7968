package seglog

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// checkReads reads the whole log with every method. Each read must return the stored data or a
// *CorruptionError. It reports whether any read failed.
func (s *storedLog) checkReads(t *testing.T, l *Log, where string) (noticed bool) {
	t.Helper()
	saw := func(err error) bool {
		checkCorruption(t, err, testDir)
		noticed = noticed || err != nil
		return err == nil
	}
	for i := l.FirstIndex(); i <= l.LastIndex(); i++ {
		want := s.entries[i-2]
		if e, err := l.Entry(i); saw(err) && !equal(e, want) {
			t.Fatalf("%s: entry %d differs from the stored one", where, i)
		}
		if term, err := l.Term(i); saw(err) && term != want.Term {
			t.Fatalf("%s: Term(%d) = %d, want the stored term", where, i, term)
		}
	}
	for from := range l.NextOffset() {
		for _, bytesMax := range []int{1, 300, 1 << 20} {
			ranges, err := l.Locate(from, l.NextOffset(), bytesMax, true, nil)
			if !saw(err) {
				continue
			}
			if b, err := l.Read(nil, ranges); saw(err) && (len(b) == 0 || !holds(b, s.entries, int64(from))) {
				t.Fatalf("%s: read from offset %d returned wrong data", where, from)
			}
		}
	}
	checkSegments(t, l, l.FirstIndex(), s.entries)
	return noticed
}

// Corruption under an open log fails each read that hits it, or is repaired if it is in the index.
func TestReadsDetectCorruptionAfterOpen(t *testing.T) {
	s := newStoredLog(t)
	for _, name := range []string{storedNames[0] + logSuffix, storedNames[0] + indexSuffix, s.last + logSuffix} {
		content := s.file(t, name)
		for at := 0; at < len(content); at += byteStride() {
			where := fmt.Sprintf("byte %d of %s", at, name)
			once := s.clone()
			l, _ := open(t, once.cfg, OpenOptions{RecoveryPoint: s.point})
			file, err := once.disk.Open(filepath.Join(testDir, name))
			must(t, err)
			_, err = file.WriteAt([]byte{content[at] ^ 0x55}, int64(at))
			must(t, err)
			noticed, isIndex := s.checkReads(t, l, where), strings.HasSuffix(name, indexSuffix)
			switch {
			case isIndex && noticed:
				t.Fatalf("%s: a read failed although only the index is corrupt", where)
			// later bytes are padding and the timestamp
			case isIndex && at%recordSize < 21 && !bytes.Equal(once.file(t, name), content),
				!isIndex && !noticed && at >= headerSize:
				t.Fatalf("%s: corruption was not detected", where)
			}
			must(t, l.Close())
		}
	}
}

// holds reports whether b consists of consecutive batches of entries, starting with the one that
// holds offset.
func holds(b []byte, entries []Entry, offset int64) bool {
	for _, e := range entries {
		if e.Kind != KindBatch || int64(follow(logPosition{}, e).offset) <= offset {
			continue
		}
		if len(b) == 0 {
			return true
		}
		if !bytes.HasPrefix(b, e.Data) {
			return false
		}
		b = b[len(e.Data):]
	}
	return len(b) == 0
}

func checkCorruption(t *testing.T, err error, dir string) {
	t.Helper()
	corruption, ok := errors.AsType[*CorruptionError](err)
	if err != nil && (!ok || filepath.Dir(corruption.File) != dir) {
		t.Fatalf("err = %v, want nil or a *CorruptionError in the log directory", err)
	}
}
