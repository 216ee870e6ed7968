package seglog

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// sealedIndex is the index file of the second segment, which holds entries 10 to 17.
const sealedIndex = "00000000000000000010" + indexSuffix

// FuzzSealedIndex replaces a sealed segment's index while the log is open.
func FuzzSealedIndex(f *testing.F) {
	s := newStoredLog(f)
	idx := s.file(f, sealedIndex)
	f.Add(idx)
	f.Add(idx[:len(idx)-recordSize])
	f.Add([]byte{})
	f.Add(append(idx[recordSize:len(idx):len(idx)], idx[:recordSize]...))
	f.Fuzz(func(t *testing.T, changed []byte) { s.checkReadsWithIndex(t, changed, false) })
}

// checkReadsWithIndex replaces a sealed segment's index under an open log. Each read must return
// the stored data or fail. One case is undetectable: a batch does not store its Raft index, so
// three consecutive records that are valid for three other batches are accepted. exact means that
// changed contains no such case.
func (s *storedLog) checkReadsWithIndex(t *testing.T, changed []byte, exact bool) {
	t.Helper()
	altered := *s
	altered.disk = s.disk.KillClone()
	altered.cfg.FS = altered.disk
	l, _ := open(t, altered.cfg, OpenOptions{RecoveryPoint: s.point, SameBoot: true})
	// the log has the same file open
	file, err := altered.disk.Open(filepath.Join(testDir, sealedIndex))
	must(t, err)
	must(t, file.Truncate(0))
	_, err = file.WriteAt(changed, 0)
	must(t, err)
	must(t, file.Close())
	for i := raftid.Index(9); i <= 18; i++ {
		want, isStored := s.entries[i-l.FirstIndex()], false
		got, err := l.Entry(i)
		for _, e := range s.entries[8:16] {
			isStored = isStored || !exact && e.Kind == KindBatch && got.Term == e.Term && bytes.Equal(got.Data, e.Data)
		}
		if err == nil && (got.Kind != want.Kind || !bytes.Equal(got.Data, want.Data)) && !isStored {
			t.Fatalf("index %x: Entry(%d) = %+v, want %+v", changed, i, got, want)
		}
		if term, termErr := l.Term(i); err == nil && (termErr != nil || term != got.Term) {
			t.Fatalf("index %x: entry %d has term %d, but Term = %d, %v", changed, i, got.Term, term, termErr)
		}
	}
	right := batchesOf(s.entries)
	for offset := l.segments[1].firstOffset - 2; offset < l.segments[2].firstOffset+2; offset++ {
		for _, bytesMax := range []int{1, 200, 1 << 20} {
			ranges, err := l.Locate(offset, l.NextOffset(), bytesMax, true, nil)
			if err != nil {
				continue
			}
			got, err := l.Read(nil, ranges)
			if err == nil && !right.validResponse(offset, got) {
				t.Fatalf("index %x: offset %d, max %d bytes: read\n%x, stored\n%x", changed, offset, bytesMax, got, right)
			}
		}
	}
	must(t, l.Close())
}

// storedBatches are the batches of a log in order.
type storedBatches [][]byte

func batchesOf(entries []Entry) (list storedBatches) {
	for _, e := range entries {
		if e.Kind == KindBatch {
			list = append(list, e.Data)
		}
	}
	return list
}

// validResponse reports whether b is a valid fetch result for offset: consecutive batches, one of
// which holds offset. Starting earlier is only wasteful, since consumers skip what they did not
// request.
func (list storedBatches) validResponse(offset batch.Offset, b []byte) bool {
	for k := range list {
		var run []byte
		holds := false
		for _, next := range list[k:] {
			h, _ := batch.ParseHeader(next)
			holds = holds || h.BaseOffset <= offset && offset <= h.LastOffset()
			if run = append(run, next...); holds && bytes.Equal(run, b) {
				return true
			}
		}
	}
	return false
}

// FuzzSegment opens a log whose only segment is arbitrary bytes, with checksums fixed so that the
// later checks are reached. Every entry that Open accepts reads back as it was visited, and
// reopening changes nothing.
func FuzzSegment(f *testing.F) {
	s := newStoredLog(f)
	const first = "00000000000000000002"
	content := s.file(f, first+logSuffix)
	f.Add(content, true)
	f.Add(content[:len(content)-40], false)
	f.Add(content[:headerSize], true)
	for _, at := range []int{headerSize + 7, headerSize + batch.HeaderSize - 1, headerSize + 23, 21, 22, 40, 43} {
		changed := bytes.Clone(content)
		changed[at] ^= 1
		f.Add(changed, true)
		f.Add(changed[:len(changed)-40], true)
	}
	empty := vfstest.NewDisk(f, testDir)
	f.Fuzz(func(t *testing.T, content []byte, sameBoot bool) {
		cfg, disk := s.cfg, empty.KillClone()
		cfg.FS = disk
		vfstest.Write(t, disk, filepath.Join(testDir, first+logSuffix), withValidChecksums(content))
		before := files(t, disk, testDir)
		var visited []Entry
		l, _, err := Open(cfg, OpenOptions{SameBoot: sameBoot, Visit: func(i raftid.Index, e Entry, h batch.Header) error {
			if parsed, ok := batch.ParseHeader(e.Data); e.Kind == KindBatch && (!ok || parsed != h) {
				t.Fatalf("entry %d visited with header %+v, which differs from its bytes %x", i, h, e.Data)
			}
			e.Data = bytes.Clone(e.Data)
			visited = append(visited, e)
			return nil
		}})
		if err != nil {
			if !mapsEqual(before, files(t, disk, testDir)) {
				t.Fatalf("files changed despite error %v", err)
			}
			return
		}
		entries := all(t, l)
		if len(entries) != len(visited) {
			t.Fatalf("read %d entries, visited %d", len(entries), len(visited))
		}
		for k, e := range entries {
			if !strings.HasPrefix(string(e.Data), string(visited[k].Data)) || e.Kind != visited[k].Kind || e.Term != visited[k].Term {
				t.Fatalf("entry %d = %+v, visited as %+v", k, e, visited[k])
			}
		}
		if from := l.FirstOffset(); from < l.NextOffset() {
			ranges, err := l.Locate(from, l.NextOffset(), 1<<30, true, nil)
			must(t, err)
			got, err := l.Read(nil, ranges)
			must(t, err)
			if want := bytes.Join(batchesOf(entries), nil); !bytes.Equal(got, want) {
				t.Fatalf("Read =\n%x, want\n%x", got, want)
			}
		}
		end := l.End()
		must(t, l.Close())
		after := files(t, disk, testDir)
		l, report := open(t, cfg, OpenOptions{RecoveryPoint: end, SameBoot: sameBoot})
		if !reflect.DeepEqual(report, Report{Entries: len(entries)}) || !mapsEqual(after, files(t, disk, testDir)) {
			t.Fatalf("reopen report = %+v, want no repairs", report)
		}
		must(t, l.Close())
	})
}

// withValidChecksums fixes the checksum of each entry, as far as the lengths can be followed.
func withValidChecksums(content []byte) []byte {
	content = bytes.Clone(content)
	for rest := content; len(rest) >= prefixSize; {
		length, err := entryLength(rest)
		if err != nil || length > int64(len(rest)) {
			break
		}
		entry := rest[:length]
		crc := crc32.Checksum(entry[atKind:], castagnoli)
		if isFrame(entry) {
			crc = frameCRC(entry, entry[frameHeaderSize:])
		}
		binary.BigEndian.PutUint32(entry[atCRC:], crc)
		rest = rest[length:]
	}
	return content
}
