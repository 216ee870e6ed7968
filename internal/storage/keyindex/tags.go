package keyindex

import (
	"bytes"
	"runtime"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/sys/offheap"
)

// tags holds a run's directory and tags in memory. Each user has a reference and must release it.
//
// The two bytes of a tag are in separate arrays: a bucket's high bytes are found with one vector
// comparison, and few lookups need a low byte.
type tags struct {
	memory               offheap.Array
	directory, high, low []byte
	bytes                int64
	references           atomic.Int32
	budget               *Budget // nil offline
}

func newTags(l *layout, budget *Budget) (*tags, error) {
	memory, err := offheap.New(l.tagBytes())
	if err != nil {
		return nil, err
	}

	b := memory.Bytes
	high := 4 * (l.buckets + 1)
	t := &tags{
		memory:    memory,
		directory: b[:high],
		high:      b[high:][:l.rows],
		low:       b[high+l.rows:],
		bytes:     int64(len(b)),
		budget:    budget,
	}
	t.references.Store(1)
	if budget != nil {
		budget.tagBytes.Add(t.bytes)
	}
	return t, nil
}

// shrink keeps the tags of the first rows. Only their writer may call it.
func (t *tags) shrink(rows int) {
	spare := 2 * (len(t.high) - rows)
	if spare == 0 {
		return
	}
	low := t.memory.Bytes[len(t.directory)+rows:][:rows]
	copy(low, t.low)
	t.high, t.low = t.high[:rows], low
	t.bytes -= int64(spare)
	t.memory.Shrink(int(t.bytes))
	if t.budget != nil {
		t.budget.tagBytes.Add(-int64(spare))
	}
}

// release ends one reference. t may be nil.
func (t *tags) release() {
	if t == nil || t.references.Add(-1) > 0 {
		return
	}

	t.directory = nil
	t.high = nil
	t.low = nil
	t.memory.Free()
	if t.budget != nil {
		t.budget.tagBytes.Add(-t.bytes)
	}
}

func releaseTags(all []*tags) {
	for _, t := range all {
		t.release()
	}
}

// loadTags reads and verifies the tags of a run.
func loadTags(f *runFile, budget *Budget) (*tags, error) {
	t, err := newTags(f.layout, budget)
	if err != nil {
		return nil, err
	}
	if err := t.read(f); err != nil {
		t.release()
		return nil, err
	}
	return t, nil
}

func (t *tags) read(f *runFile) error {
	w := window{file: f}
	for at, rest := f.directoryAt(), t.memory.Bytes; len(rest) > 0; {
		b, err := w.read(at, min(len(rest), streamBytes-int(at%blockSize)))
		if err != nil {
			return err
		}
		at += int64(len(b))
		rest = rest[copy(rest, b):]
	}

	// match uses the directory's entries as bounds without checking them.
	previous := uint32(0)
	for at := 0; at < len(t.directory); at += 4 {
		start := be.Uint32(t.directory[at:])
		if start < previous || start > uint32(f.rows) {
			return f.corruptf(f.directoryAt()+int64(at), "invalid directory entry")
		}
		previous = start
	}
	return nil
}

// candidate is a row whose tag matches a fingerprint of a lookup.
type candidate struct{ key, row int32 }

// match appends the candidates for fps.
func (t *tags) match(dst []candidate, l *layout, fps []Fingerprint) []candidate {
	// Each key costs two cache misses. In separate passes without branches, those of many keys
	// overlap.
	var entries [64]uint64
	for base := 0; base < len(fps); base += len(entries) {
		chunk := fps[base:min(base+len(entries), len(fps))]
		for i := range chunk {
			entries[i] = 4 * uint64(chunk[i].bucket(l.buckets))
		}

		// Eight bytes of the directory hold the first row of a bucket and that of the next one.
		directory := t.directory
		for i, at := range entries[:len(chunk)] {
			entries[i] = be.Uint64(directory[at : at+8])
		}

		// This pass only brings the start of each bucket into the CPU's cache.
		touched := byte(0)
		highs := t.high
		for _, entry := range entries[:len(chunk)] {
			touched += highs[min(int(entry>>32), len(highs)-1)]
		}
		runtime.KeepAlive(touched)

		for i := range chunk {
			high, low := l.tag(&chunk[i])
			end := int(uint32(entries[i]))
			for row := int(entries[i] >> 32); ; row++ {
				skip := bytes.IndexByte(highs[row:end], high)
				if skip < 0 {
					break
				}
				row += skip
				if t.low[row] == low {
					dst = append(dst, candidate{key: int32(base + i), row: int32(row)})
				}
			}
		}
	}
	return dst
}

// matchOnDisk is like tags.match for the fingerprints that order names. In ascending order,
// neighbors share the blocks that they read.
func matchOnDisk(dst []candidate, f *runFile, fps []Fingerprint, order []int32) ([]candidate, error) {
	directory := window{file: f}
	highs := window{file: f}
	lows := window{file: f}

	for _, key := range order {
		start, end, err := directory.bucket(fps[key].bucket(f.buckets))
		if err != nil {
			return nil, err
		}

		high, low := f.tag(&fps[key])
		for row := start; row < end; row++ {
			b, err := highs.read(f.highAt()+int64(row), 1)
			if err != nil {
				return nil, err
			}
			if b[0] != high {
				continue
			}

			b, err = lows.read(f.lowAt()+int64(row), 1)
			if err != nil {
				return nil, err
			}
			if b[0] == low {
				dst = append(dst, candidate{key: key, row: int32(row)})
			}
		}
	}
	return dst, nil
}
