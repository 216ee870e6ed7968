package cleaner

import (
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// logReadBytes is the size of a read of the log.
const logReadBytes = 256 << 10

// errStop ends an iteration without an error.
var errStop = errors.New("stop")

// Goal is the applied state that a replica cleans up to.
type Goal struct {
	// Start is the log start offset. The manifest's applies if it is higher.
	Start batch.Offset
	// Target is where the clean point is to be. A batch of the log must end there.
	Target batch.Offset
	// Floor is the tombstone floor: tombstones below it are removed. It is at most Target.
	Floor batch.Offset
	// Aborted returns a test for whether a batch between the offsets from and to belongs to an
	// aborted transaction. All transactions below Target must have ended. It is called only for a
	// part of the log that has transactional batches, and its error ends the pass.
	Aborted func(from, to batch.Offset) (func(batch.Header) bool, error)
}

// Options holds the limits of a pass. They do not affect which records remain in the end.
type Options struct {
	// MapBytes limits the key map, which holds one key for every 34 bytes, and at least one.
	MapBytes int64
	// FileBytes is the size at which a new file is finished. A merged one may be a quarter larger.
	FileBytes int64
	// DecompressLarge, if set, decompresses the large batches. It is released before each Pace.
	DecompressLarge record.SharedDecompressor
	// Salt must be secret and random.
	Salt [16]byte
	// Pace, if set, is told the bytes that the pass has read and is about to write. It may sleep,
	// and its error ends the pass.
	Pace func(read, written int) error
	// StepBytes, if set, returns the work between two calls of Pace and the most bytes that one call
	// reports. The default is 128 KiB.
	StepBytes func() int
}

// Stats describes a pass, also one that has failed.
type Stats struct {
	// CleanPoint is the manifest's after the pass.
	CleanPoint batch.Offset
	// Keys is the number of keys in the map.
	Keys                    int
	ReadBytes, WrittenBytes int64
}

// Due reports whether a pass has work to do.
func Due(m prefix.Manifest, goal Goal) bool {
	newest := newestOffset(m, goal)
	return m.CleanPoint < goal.Target || m.Floor < goal.Floor ||
		slices.ContainsFunc(m.Files, func(f prefix.File) bool { return isExpired(f.OldestTombstone, goal.Floor, newest) })
}

// newestOffset returns the position of the newest record below the target, which stays so that
// consumers reach the end of the log. The prefix may be ahead of the target, after a restart or a
// snapshot.
func newestOffset(m prefix.Manifest, goal Goal) batch.Offset {
	return max(m.CleanPoint, goal.Target) - 1
}

// isExpired reports whether the tombstone at a position is removed. -1 is no tombstone.
func isExpired(tombstone, floor, newest batch.Offset) bool {
	return tombstone >= 0 && tombstone < floor && tombstone != newest
}

// pass is the state of Run.
type pass struct {
	Options
	Goal
	store   *prefix.Store
	changes *prefix.Pass
	log     *seglog.Log
	stats   Stats

	keys *keyMap
	// filter has the decompression limit of Produce. The limit decides which batches parse, so it
	// must be the same on all replicas.
	filter *record.Filter
	newest batch.Offset // see newestOffset
	// The log is mapped from offset from, and whole batches up to end.
	from, end batch.Offset
	// unmapped is the first offset from which a record can survive without being in the map. The
	// batch that ends at the target always can: the log may start in the offset gap behind its last
	// record, and consumers need the batch to reach its end.
	unmapped batch.Offset
	// superseded has a bit for each offset from supersededBase, in a batch that takes several rounds.
	superseded     []uint64
	supersededBase batch.Offset
	// mapped, if not nil, has a bit for each offset from mappedBase that is set if the record is its
	// key's newest. It saves a hash and a cache miss for each record of the log.
	mapped     []uint64
	mappedBase batch.Offset

	out      *prefix.Writer
	replaced []prefix.File // by out
	buf      []byte
	pacer    pacer
}

// Run makes one pass, which ends below the target if the map is full. Repeat it while Due. A store
// must have only one pass at a time.
//
// After an error the prefix is valid, and keeps the progress that was published. Errors wrap those
// of Options.Pace, Goal.Aborted, the store and the log. prefix.ErrSuperseded and
// seglog.ErrOutOfRange mean that a snapshot or retention has overtaken the pass.
func Run(store *prefix.Store, log *seglog.Log, goal Goal, o Options) (Stats, error) {
	changes := store.BeginPass()
	defer changes.Close()
	m := store.Manifest()
	goal.Start = max(goal.Start, m.Start)
	from := max(m.CleanPoint, goal.Start)
	p := &pass{
		Options: o, Goal: goal, store: store, changes: changes, log: log,
		keys: newKeyMap(o.MapBytes, o.Salt), filter: record.NewSharingFilter(o.DecompressLarge), newest: newestOffset(m, goal),
		from: from, end: from, unmapped: goal.Target - 1, out: changes.NewWriter(),
	}
	err := p.run()
	p.stats.CleanPoint, p.stats.Keys = store.Manifest().CleanPoint, p.keys.keys
	if err != nil {
		return p.stats, fmt.Errorf("compact offsets %d to %d: %w", from, goal.Target, err)
	}
	return p.stats, nil
}

func (p *pass) run() error {
	next, err := p.mapLog(p.from)
	for err == nil && p.end == p.from && p.from < p.Target { // the first batch has filled the map
		if err = p.finishRound(); err == nil {
			next, err = p.mapLog(next)
		}
	}
	if err == nil {
		err = p.filterPrefix()
	}
	if err == nil {
		err = p.filterLog()
	}
	return err
}

// mapLog maps the records from offset next, and sets p.end. If the map is full it returns the
// offset of the first record that did not fit.
func (p *pass) mapLog(next batch.Offset) (batch.Offset, error) {
	err := p.eachLogBatch(p.from, p.Target, func(h batch.Header, b []byte) error {
		if b == nil || h.Control() { // a marker's key is its type, which a record may have too
			p.end = h.NextOffset()
			return nil
		}
		defer p.filter.Release()
		plain, err := p.filter.Parse(b, h)
		if err != nil {
			p.unmapped, p.end = min(p.unmapped, h.BaseOffset), h.NextOffset()
			return nil //nolint:nilerr // the batch is kept whole
		}
		for r := range record.All(plain, h) {
			switch {
			case r.Key == nil:
				p.unmapped = min(p.unmapped, r.Offset)
			case r.Offset >= next && !p.keys.put(r.Key, r.Offset):
				next = r.Offset
				return errStop
			}
		}
		p.end = h.NextOffset()
		return nil
	})
	return next, err
}

// finishRound applies a map that holds only a part of the first batch, and empties it.
func (p *pass) finishRound() error {
	if err := p.filterPrefix(); err != nil {
		return err
	}
	if err := p.publish(0); err != nil {
		return err
	}
	err := p.eachLogBatch(p.from, p.Target, func(h batch.Header, b []byte) error {
		if p.superseded == nil {
			p.superseded, p.supersededBase, p.unmapped = []uint64{}, h.BaseOffset, p.from
		}
		defer p.filter.Release()
		plain, _ := p.filter.Parse(b, h) // mapLog has parsed it
		for r := range record.All(plain, h) {
			if i := r.Offset - h.BaseOffset; r.Key != nil && p.keys.supersedes(r.Key, r.Offset) {
				// The set grows with the records, because a mirror's batch can end far behind its last one.
				for int(i/64) >= len(p.superseded) {
					p.superseded = append(p.superseded, 0)
				}
				p.superseded[i/64] |= 1 << (i % 64)
			}
		}
		return errStop
	})
	p.keys.reset()
	return err
}

// positions returns a function that must be called with each record of a batch, in order. A
// record's position is its offset, but the last record stands for the end of its batch: a repair, a
// cut or a dropped duplicate can leave an offset gap behind it.
func positions(h batch.Header) func(*record.Record) batch.Offset {
	left := h.Count
	return func(r *record.Record) batch.Offset {
		left--
		if left == 0 {
			return h.LastOffset()
		}
		return r.Offset
	}
}

// survives reports whether the record at a position in the batch h stays.
func (p *pass) survives(h *batch.Header, r *record.Record, position batch.Offset) bool {
	if h.Control() {
		return position == p.newest
	}
	if r.Key == nil {
		return true
	}
	if i := uint64(r.Offset - p.supersededBase); i/64 < uint64(len(p.superseded)) && p.superseded[i/64]&(1<<(i%64)) != 0 {
		return false
	}
	if r.Value == nil && isExpired(position, p.Floor, p.newest) {
		return false
	}
	if i := r.Offset - p.mappedBase; p.mapped != nil && i >= 0 {
		return p.mapped[i/64]&(1<<(i%64)) != 0
	}
	return !p.keys.supersedes(r.Key, r.Offset)
}

// eachLogBatch calls visit with the batches that hold the offsets from from to limit, until it
// returns an error or errStop. It passes only the header of an aborted batch, with nil.
func (p *pass) eachLogBatch(from, limit batch.Offset, visit func(batch.Header, []byte) error) error {
	var ranges []seglog.Range
	for from < limit {
		var err error
		if ranges, err = p.log.Locate(from, limit, logReadBytes, true, ranges[:0]); err != nil {
			return err
		}
		if p.buf, err = p.log.Read(p.buf[:0], ranges); err != nil {
			return err
		}
		if len(p.buf) == 0 {
			return fmt.Errorf("the log has no whole batch between offsets %d and %d", from, limit)
		}
		_, next := ranges[len(ranges)-1].Offsets()
		if err := p.eachReadBatch(from, next, visit); err != nil {
			return ignoreStop(err)
		}
		from = next
	}
	return nil
}

// eachReadBatch visits the batches in p.buf, which hold the offsets from from to next.
func (p *pass) eachReadBatch(from, next batch.Offset, visit func(batch.Header, []byte) error) (err error) {
	var aborted func(batch.Header) bool
	for rest := p.buf; len(rest) > 0 && err == nil; {
		h, _ := batch.ParseHeader(rest) // Read has verified it
		b := rest[:h.Size]
		rest = rest[h.Size:]
		if h.Transactional() && !h.Control() {
			if aborted == nil {
				if aborted, err = p.Aborted(from, next); err != nil {
					return err
				}
			}
			if aborted(h) {
				b = nil
			}
		}
		if err = p.pace(h.Size, 0); err == nil {
			err = visit(h, b)
		}
	}
	return err
}

func ignoreStop(err error) error {
	if errors.Is(err, errStop) {
		return nil
	}
	return err
}

const defaultStepBytes = 128 << 10

// pacer holds the work since the last call of Options.Pace.
type pacer struct {
	read, written int
	step          int // 0 before the first call
}

// pace counts I/O, and calls Options.Pace after each step of work. Decompression counts as work, so
// that small batches with large contents do not delay a cancellation.
func (p *pass) pace(read, written int) error {
	p.stats.ReadBytes += int64(read)
	p.stats.WrittenBytes += int64(written)
	c := &p.pacer
	c.read, c.written = c.read+read, c.written+written
	if max(int64(c.read+c.written), p.filter.Parsed) < int64(c.step) {
		return nil
	}
	return p.flushPace()
}

// flushPace reports all counted I/O, in steps. Writes come first, since Pace may reject them.
func (p *pass) flushPace() error {
	c := &p.pacer
	p.filter.Parsed = 0
	for more := true; more; more = c.read+c.written > 0 {
		if p.changes.Superseded() {
			return prefix.ErrSuperseded
		}
		c.step = defaultStepBytes
		if p.StepBytes != nil {
			c.step = max(p.StepBytes(), 1)
		}
		written := min(c.written, c.step)
		read := min(c.read, c.step-written)
		c.read, c.written = c.read-read, c.written-written
		if p.Pace != nil {
			if err := p.Pace(read, written); err != nil {
				return err
			}
		}
	}
	return nil
}
