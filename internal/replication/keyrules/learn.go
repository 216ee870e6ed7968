package keyrules

import (
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// MaxLearnedKeys limits the keys of one settings entry.
const MaxLearnedKeys = 1 << 16

// Encoded sizes in bytes.
const (
	learnedRowBytes = 16 + 4 + 8
	learnedEndBytes = 8 + 8
)

// Learned is the part of a Change by which a partition adds the keys of records that it stored earlier.
// It takes effect only if the key floor is at most Next, and lowers it to Change.Floor. Even without
// any offsets, it says that the keys below the floor have not expired but are unknown.
type Learned struct {
	// Rows are the keys of the records from Change.Floor to before Next, by ascending offset.
	Rows []keyindex.Row
	// Clock is the log time from which the keys age. With Change.Learning it is that of the clock entry
	// before the newest of the records, or later. A mirror takes the latest clock entry.
	Clock int64
	Next  batch.Offset
}

// appendTo appends: rows {fingerprint [16], checksum u32, offset i64}, clock i64, next i64.
func (l *Learned) appendTo(dst []byte) []byte {
	dst = slices.Grow(dst, len(l.Rows)*learnedRowBytes+learnedEndBytes)
	for i := range l.Rows {
		row := &l.Rows[i]
		dst = append(dst, row.Fingerprint[:]...)
		dst = order.AppendUint32(dst, row.Checksum)
		dst = order.AppendUint64(dst, uint64(row.Offset))
	}
	dst = order.AppendUint64(dst, uint64(l.Clock))
	return order.AppendUint64(dst, uint64(l.Next))
}

// parseLearned decodes all of b, which follows the rest of c.
func parseLearned(c Change, b []byte) (*Learned, error) {
	n := len(b) - learnedEndBytes
	if n < 0 || n > MaxLearnedKeys*learnedRowBytes || n%learnedRowBytes != 0 {
		return nil, fmt.Errorf("parse learned keys: invalid length %d", len(b))
	}

	l := &Learned{Clock: int64(order.Uint64(b[n:])), Next: batch.Offset(order.Uint64(b[n+8:]))}
	if l.Clock < 0 || l.Next < c.Floor || !c.Settings.Enabled() {
		return nil, fmt.Errorf("parse learned keys: invalid log time %d, or offsets %d to %d with dedup.by=%v",
			l.Clock, c.Floor, l.Next, c.Settings.By)
	}

	from := c.Floor
	l.Rows = slices.Grow(l.Rows, n/learnedRowBytes)
	for encoded := range slices.Chunk(b[:n], learnedRowBytes) {
		row := keyindex.Row{
			Fingerprint: keyindex.Fingerprint(encoded),
			Checksum:    order.Uint32(encoded[16:]),
			Offset:      batch.Offset(order.Uint64(encoded[20:])),
		}
		if row.Offset < from || row.Offset >= l.Next {
			return nil, fmt.Errorf("parse learned keys: offset %d is outside [%d, %d)", row.Offset, from, l.Next)
		}
		l.Rows = append(l.Rows, row)
		from = row.Offset + 1
	}
	return l, nil
}

// AsksToLearn reports whether the settings have a request to learn keys that is newer than a revision.
func (s Settings) AsksToLearn(revision uint64) bool { return s.Enabled() && s.LearnRevision > revision }

// Learning is Change.Learning of the settings in force.
func (s *State) Learning() bool { return s.orEmpty().last.Learning }

// EndLearning returns the entry that says that no keys are left to learn.
func (s *State) EndLearning() Change {
	c := s.last
	c.Learning = false
	return c
}

// ExpiredUpTo returns the newest time of a clock entry whose batches are older than the window.
func (s *State) ExpiredUpTo(logTime int64) int64 {
	return logTime - minute - s.Settings().Window.Milliseconds()
}

// LearnLimit returns how many keys the next entry may add below the key floor. It is 0 at
// dedup.keys.max.
func (s *State) LearnLimit() int {
	keysMax := s.Settings().KeysMax
	return int(max(min(MaxLearnedKeys, max(keysMax/evictionDivisor, 1), keysMax-s.Held()), 0))
}

// Learn returns the entry that adds rows, which are the keys from the offset first to the key floor.
func (s *State) Learn(first batch.Offset, rows []keyindex.Row, clock int64) Change {
	c := s.last
	c.Learned = &Learned{Rows: rows, Clock: clock, Next: c.Floor}
	c.Floor = first
	return c
}

// Forget returns the entry that gives up the keys below an offset, if any of them counts. The mirror
// may learn them again.
func (s *State) Forget(below batch.Offset) (Change, bool) {
	if !s.Enabled() || below <= s.Floor() {
		return Change{}, false
	}

	c := s.last
	c.Floor = below
	c.Learned = &Learned{Next: below}
	return c, true
}

// lowerFloor applies the Learned of an entry to a state whose key floor is l.Next.
//
// The spans are ordered by time, so the keys get at most that of the oldest one. Their records were
// stored before its records, so they still last at least the window. A mirror's keys get just that time.
func (s *State) lowerFloor(first batch.Offset, l *Learned) {
	s.last.Floor = first

	// The keys of an earlier source go on shortening the EffectiveWindow, because their records may be
	// deleted, or lack the new key. A mirror's copier compares the keys instead.
	if !s.last.Learning {
		s.removed = -1
	}

	learned := span{clock: l.Clock, end: l.Next, keys: int64(len(l.Rows))}
	if learned.keys == 0 {
		return
	}
	if s.held == 0 {
		s.open = learned
		s.held = learned.keys
		return
	}

	// Clones share closed, so the spans are copied.
	spans := slices.Concat([]span{learned}, s.closed, []span{s.open})
	if !s.last.Learning || learned.clock > spans[1].clock {
		spans[0].clock = spans[1].clock
	}
	sameMinute := spans[0].clock/minute == spans[1].clock/minute
	if sameMinute && spans[1].keys+learned.keys <= s.last.Settings.KeysMax/evictionDivisor || len(spans) > spansMax {
		spans[1].keys += learned.keys
		spans = spans[1:]
	}

	s.closed = spans[:len(spans)-1]
	s.open = spans[len(spans)-1]
	s.held += learned.keys
}

// HeldFrom returns the number of keys from an offset on. It counts whole spans, and so may be too high.
func (s *State) HeldFrom(offset batch.Offset) int64 {
	held := s.Held()
	for i := 0; i < s.spans() && s.span(i).end <= offset; i++ {
		held -= s.span(i).keys
	}
	return held
}

// FloorExpired reports whether the keys below the key floor are known to be older than the window.
func (s *State) FloorExpired(logTime int64) bool {
	return s.Enabled() && s.removed >= 0 && span{clock: s.removed}.minAge(logTime) >= s.last.Settings.Window
}

// Full reports whether dedup.keys.max leaves no room for older keys. An eviction removes a whole span,
// so the room that it has just left does not count.
func (s *State) Full() bool {
	room := s.Settings().KeysMax - s.Held()
	return s.Enabled() && (room <= 0 || s.removed >= 0 && room <= s.last.Settings.KeysMax/(evictionDivisor/4))
}

// ErrTooManyRows is the error of AppendStoredRows at its limit.
var ErrTooManyRows = errors.New("the offsets have too many idempotency keys")

// AppendStoredRows appends the keys of a stored batch from the offset first to before next to dst, up
// to a length of limit, and returns the result. It otherwise fails as ExtractBatch does.
func (s *Scheme) AppendStoredRows(
	dst []keyindex.Row, limit int, codecs *Codecs, b []byte, h batch.Header, first, next batch.Offset,
) ([]keyindex.Row, error) {
	if h.Control() || h.Count == 0 {
		return dst, nil
	}

	f := codecs.get()
	defer codecs.put(f)
	plain, err := f.Parse(b, h)
	if err != nil {
		return nil, err
	}

	hasher := s.getHasher()
	defer s.hashers.Put(hasher)

	for r := range record.All(plain, h) { // Parse has checked them
		var key Key
		switch {
		case r.Offset < first || r.Offset >= next || !s.fingerprint(hasher, &r, s.KeyOf(&r), &key):
		case len(dst) == limit:
			return nil, ErrTooManyRows
		default:
			dst = append(dst, keyindex.Row{Fingerprint: key.Fingerprint, Offset: r.Offset, Checksum: key.Checksum})
		}
	}
	return dst, nil
}
