package prefix

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Every read covers the batches in an offset range [from, limit): it starts at the first batch
// whose last offset is at least from, and stops before the first whose last offset is at least
// limit.

// errStop ends a walk without an error.
var errStop = errors.New("stop")

// Extent describes the result of a read.
type Extent struct {
	// Bytes is the size of the batches.
	Bytes int
	// More means that a further batch in the range did not fit, or is corrupt.
	More bool
	// Inside means that the first batch starts before from.
	Inside bool
	// Next is the offset at which to continue. With More it follows the last batch, or is from if
	// there is none. Otherwise it is the lower of limit and the clean point, and at least from.
	Next batch.Offset
}

// Read appends to dst the whole batches in the offset range [from, limit) that fit into maxBytes.
// With minOne, it appends the first batch even if that is larger. Gaps are skipped, so the result
// may be empty. It returns seglog.ErrOutOfRange if from is below the manifest's start, and dst
// unchanged with any error. Corruption after the first batch only ends the result, and fails the
// next read. Beyond dst it uses memory for one index and 64 KiB.
func (s *Store) Read(dst []byte, from, limit batch.Offset, maxBytes int, minOne bool) ([]byte, Extent, error) {
	c := collector{from: from, limit: limit, maxBytes: maxBytes, minOne: minOne, copies: true}
	if err := s.collect(&c, dst); err != nil {
		return dst, Extent{}, err
	}
	return c.dst, c.Extent, nil
}

// Available returns the extent of the same call of Read, but reads at most two blocks. Retention
// by size can use it to measure the prefix and to find the offset after a number of bytes.
func (s *Store) Available(from, limit batch.Offset, maxBytes int, minOne bool) (Extent, error) {
	c := collector{from: from, limit: limit, maxBytes: maxBytes, minOne: minOne}
	if err := s.collect(&c, nil); err != nil {
		return Extent{}, err
	}
	return c.Extent, nil
}

// collector gathers the result of Read or Available.
type collector struct {
	from, limit batch.Offset
	maxBytes    int
	minOne      bool
	copies      bool // false for Available
	dst         []byte
	Extent
}

func (s *Store) collect(c *collector, dst []byte) error {
	err := s.read(c.from, func(m *Manifest) error {
		c.dst, c.Extent = dst, Extent{Next: c.from}
		err := s.walk(m, c.from, c.limit, c.needsIndex, c.addBlock)
		if err == nil && !c.More {
			c.Next = max(c.from, min(c.limit, m.CleanPoint))
		}
		return err
	})
	if isCorruption(err) && c.Bytes > 0 {
		c.More = true
		return nil
	}
	return err
}

func (c *collector) fits(size int64) bool { return size <= int64(c.maxBytes-c.Bytes) }

// admit counts a batch that ends before offset next if it fits, and otherwise sets More.
func (c *collector) admit(size int, next batch.Offset) bool {
	c.More = !c.fits(int64(size)) && (!c.minOne || c.Bytes > 0)
	if c.More {
		return false
	}
	c.Bytes, c.Next = c.Bytes+size, next
	return true
}

// needsIndex counts a whole file for Available without opening it, and returns false if it did.
func (c *collector) needsIndex(f File) bool {
	whole := !c.copies && c.from <= f.First && f.Next <= c.limit && c.fits(f.BatchBytes())
	return !whole || !c.admit(int(f.BatchBytes()), f.Next)
}

func (c *collector) addBlock(r *reader, b block) error {
	if b.within(c.from, c.limit) && (b.batches == 1 || c.fits(int64(b.size))) {
		before := c.Extent
		if !c.admit(b.size, b.next) {
			return errStop
		}
		c.Inside = c.Inside || b.first < c.from
		if !c.copies {
			return nil
		}
		start := len(c.dst)
		c.dst = slices.Grow(c.dst, b.size)[:start+b.size]
		err := r.readBlockInto(c.dst[start:], b)
		if err != nil {
			c.dst, c.Extent = c.dst[:start], before
		}
		return err
	}
	data, err := r.readBlock(b)
	if err == nil && !eachIn(data, c.from, c.limit, c.addBatch) {
		return errStop
	}
	return err
}

func (c *collector) addBatch(h batch.Header, data []byte) bool {
	if !c.admit(h.Size, h.NextOffset()) {
		return false
	}
	c.Inside = c.Inside || h.BaseOffset < c.from
	if c.copies {
		c.dst = append(c.dst, data...)
	}
	return true
}

// FindTime returns the base offset of the first batch in the offset range [from, limit) whose
// header has a maximum timestamp of at least timestamp (Unix milliseconds), or limit if there is
// none. It fails like Read.
func (s *Store) FindTime(from, limit batch.Offset, timestamp int64) (found batch.Offset, err error) {
	err = s.read(from, func(m *Manifest) error {
		found = limit
		return s.walk(m, from, limit, func(f File) bool { return f.MaxTimestamp >= timestamp }, func(r *reader, b block) error {
			if b.maxTimestamp < timestamp {
				return nil
			}
			err := r.eachTime(b, from, limit, func(base batch.Offset, newest int64) {
				if newest >= timestamp {
					found = min(found, base)
				}
			})
			if err == nil && found < limit {
				return errStop
			}
			return err
		})
	})
	return found, err
}

// NewestTime returns the largest header timestamp (Unix milliseconds) of the batches in the offset
// range [from, limit), or -1 if there is none. It fails like Read.
func (s *Store) NewestTime(from, limit batch.Offset) (newest int64, err error) {
	err = s.read(from, func(m *Manifest) error {
		newest = -1
		return s.walk(m, from, limit, func(f File) bool {
			if from <= f.First && f.Next <= limit {
				newest = max(newest, f.MaxTimestamp)
			}
			return f.MaxTimestamp > newest
		}, func(r *reader, b block) error {
			if b.within(from, limit) {
				newest = max(newest, b.maxTimestamp)
			}
			if b.maxTimestamp <= newest {
				return nil
			}
			return r.eachTime(b, from, limit, func(_ batch.Offset, t int64) { newest = max(newest, t) })
		})
	})
	return newest, err
}

// eachTime calls yield with the base offset and maximum timestamp of each batch of block b in the
// offset range [from, limit). A single batch may be large, and the index describes it.
func (r *reader) eachTime(b block, from, limit batch.Offset, yield func(batch.Offset, int64)) error {
	if b.batches == 1 {
		yield(b.first, b.maxTimestamp)
		return nil
	}
	data, err := r.readBlock(b)
	if err == nil {
		eachIn(data, from, limit, func(h batch.Header, _ []byte) bool {
			yield(h.BaseOffset, max(h.MaxTimestamp, -1))
			return true
		})
	}
	return err
}

// EachBatch calls yield with each batch in the offset range [from, limit), in order, and returns
// yield's first error unchanged. The data is valid only during the call. Batches below the
// manifest's start are skipped. The prefix may change meanwhile, also through yield: each batch
// then comes from a manifest that was current during the call. It uses memory for one index and one
// block or batch.
func (s *Store) EachBatch(from, limit batch.Offset, yield func(h batch.Header, data []byte) error) error {
	var stopped error
	last := batch.Offset(-1) // base offset of the last batch yielded
	err := s.withManifest(func(m *Manifest) error {
		from = max(from, m.Start)
		return s.walk(m, from, limit, func(File) bool { return true }, func(r *reader, b block) error {
			data, err := r.readBlock(b)
			if err == nil && !eachIn(data, from, limit, func(h batch.Header, data []byte) bool {
				if h.BaseOffset > last { // an installed prefix may have a longer form of that batch
					stopped = yield(h, data)
				}
				last, from = h.BaseOffset, h.NextOffset()
				return stopped == nil
			}) {
				return errStop
			}
			return err
		})
	})
	if err != nil {
		return fmt.Errorf("read compacted batches from offset %d: %w", from, err)
	}
	return stopped
}

// read is withManifest for a read that must not start below the manifest's start.
func (s *Store) read(from batch.Offset, do func(*Manifest) error) error {
	err := s.withManifest(func(m *Manifest) error {
		if from < m.Start {
			return seglog.ErrOutOfRange
		}
		return do(m)
	})
	if err != nil {
		return fmt.Errorf("read compacted batches from offset %d: %w", from, err)
	}
	return nil
}

// withManifest calls do with the current manifest. If do fails and the prefix has changed, a file
// may have been removed during the call, which is then repeated. A change of the key runs is none.
func (s *Store) withManifest(do func(*Manifest) error) error {
	for !s.closed.Load() {
		epoch, m := s.currentEpoch(), s.current.Load()
		err := do(m)
		if err == nil {
			return nil
		}
		if sameList(s.Manifest().Files, m.Files) && s.currentEpoch() == epoch && !s.closed.Load() {
			s.noteCorruption(err)
			return err
		}
	}
	return fs.ErrClosed
}

// sameList reports whether two manifests share their list of files. Equal lists prove less: a file
// is named after its content, so it may have been removed and written again in between.
func sameList(a, b []File) bool { return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) }

// walk calls visit with each block that may have batches in the offset range [from, limit), until
// it returns an error or errStop. It skips the files for which wanted returns false. A block of a
// single batch is visited only if that batch is in the range.
func (s *Store) walk(m *Manifest, from, limit batch.Offset, wanted func(File) bool, visit func(*reader, block) error) error {
	for _, f := range m.filesFrom(from) {
		if max(from, f.First) >= limit {
			break
		}
		if !wanted(f) {
			continue
		}
		if err := s.walkFile(f, from, limit, visit); err == errStop {
			break
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) walkFile(f File, from, limit batch.Offset, visit func(*reader, block) error) error {
	r, err := s.openFile(f)
	if err != nil {
		return err
	}
	defer r.close()
	if err := r.loadIndex(f); err != nil {
		return err
	}
	for _, b := range r.blocks {
		if b.next <= from {
			continue
		}
		if b.first >= limit || b.batches == 1 && b.next > limit {
			return errStop
		}
		if err := visit(r, b); err != nil {
			return err
		}
	}
	return nil
}
