package sharefetch

import (
	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	replicas "github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// readBytesMax limits the reads of one turn, except for its first batch. Other members wait for its end.
	readBytesMax = 4 << 20
	// The range of a read that is to pass gaps.
	readAheadMin = 4 << 10
	readAheadMax = 1 << 20
)

// reader collects the batches of one turn in its partition's delivery.
type reader struct {
	*call
	p       *partition
	trimmer trimmer
	found   *description
	// bytes is what the turn has taken from the log and from the cache.
	bytes int
}

// read describes as much of a turn as the limits allow, and sets p.delivery to the batches with its
// records. It leaves p.delivery nil if it has described nothing, and only then returns an error.
func (f *call) read(p *partition, readCommitted bool, found *description) (err error) {
	status := p.leader.Status()
	if found.next < status.LogStart { // the cache may still have those records
		return replicas.ErrOutOfRange
	}

	r := reader{call: f, p: p, found: found, trimmer: trimmer{
		decompressors: f.Decompressors,
		meter:         f.c.Meter,
		cache:         &f.cache,
		view: logView{
			replica:       p.leader,
			term:          status.Term,
			compaction:    status.Compaction,
			withholding:   status.Withholding,
			readCommitted: readCommitted,
		},
	}}
	for more := true; more && !found.complete(); {
		offsets := found.beginRead()
		if _, cached := f.cache.find(r.trimmer.view, offsets.First); cached != nil {
			more = r.readCached(cached)
		} else {
			more, err = r.readLog(offsets)
		}
	}

	if p.delivery == nil {
		return err
	}
	p.delivery.trimmer = r.trimmer
	f.bytesLeft -= len(p.delivery.batches)

	described := found.read().Len()
	if described == 0 {
		f.dropDelivery(p)
		return err
	}

	// A turn counts offsets, not records. Among gaps, reads therefore grow beyond their turns.
	p.readAhead = 0
	if 2*found.count <= described {
		p.readAhead = min(max(2*r.bytes, readAheadMin), readAheadMax)
	}
	return nil
}

// readCached takes the turn's next records from a batch, and reports whether there was room for them.
func (r *reader) readCached(content *decoded) bool {
	before := *r.found
	if !r.found.open(content.header, false) {
		return false
	}

	work := r.c.Meter.StartWork()
	records := r.found.add(content.header, content)
	size := content.trimmedSize(records)
	work.End()

	if !r.admits(size) || !r.makeRoom(size) {
		*r.found = before
		return false
	}

	defer r.c.Meter.StartWork().End()
	r.p.delivery.batches = content.appendTrimmed(r.p.delivery.batches, records)
	r.bytes += size
	return true
}

// readLog reads the batches of a range of the turn, and reports whether they have covered it.
func (r *reader) readLog(offsets share.Range) (covered bool, _ error) {
	limit := r.limit()
	size, err := r.turnBytes(r.p, offsets, limit)
	if err != nil || !r.admits(size) {
		return false, err
	}

	if offsets.Next == r.found.end() {
		size = max(size, min(r.p.readAhead, limit))
	}
	// A stable read returns a marker if compaction has left nothing to read.
	if r.trimmer.view.readCommitted {
		size = max(size, batch.MarkerSize)
	}
	if !r.makeRoom(size) {
		return false, nil
	}

	d := r.p.delivery
	batches, aborted, err := r.copyBatches(d.batches[len(d.batches):], offsets.First, size)
	if err != nil {
		return false, err
	}
	r.bytes += len(batches)
	d.batches = r.trimmer.keepDescribed(d.batches, batches, aborted, r.found)
	return r.found.next >= offsets.Next, nil
}

// copyBatches appends batches from the log. With read_committed it also returns their aborted transactions.
func (r *reader) copyBatches(dst []byte, from batch.Offset, size int) ([]byte, []txnstate.Listed, error) {
	defer r.c.Meter.StartWork().End()
	if r.trimmer.view.readCommitted {
		return r.p.leader.ReadStable(dst, from, size)
	}
	batches, err := r.p.leader.Read(dst, from, size, false)
	return batches, nil, err
}

func (f *call) turnBytes(p *partition, offsets share.Range, limit int) (int, error) {
	defer f.c.Meter.StartWork().End()
	return p.leader.Shares().TurnBytes(offsets, limit)
}

// limit returns how many more bytes the turn may take, at least 1.
func (r *reader) limit() int {
	left := r.bytesLeft
	if d := r.p.delivery; d != nil {
		left -= len(d.batches)
	}
	return max(min(left, readBytesMax-r.bytes), 1)
}

// admits reports whether the turn may take so many more bytes. The first batch of a response may exceed
// every limit, so that members always progress (KIP-74).
func (r *reader) admits(size int) bool {
	if r.p.delivery == nil {
		return r.reads == 0 || size <= r.bytesLeft
	}
	return size <= r.limit()
}

// makeRoom gives the partition a delivery whose buffer has so many free bytes, unless memory is short.
func (r *reader) makeRoom(size int) bool {
	d := r.p.delivery
	if d != nil {
		if size += len(d.batches); size <= cap(d.batches) {
			return true
		}
	}

	mem, ok := r.reserve(size)
	if !ok {
		return false
	}
	frame := r.Frames.Get(size)
	frame.Mem = mem

	if d == nil {
		r.p.delivery = &delivery{frame: frame, batches: frame.Buf[:0]}
		r.reads++
		return true
	}
	d.batches = append(frame.Buf[:0], d.batches...)
	d.frame.Release()
	d.frame = frame
	return true
}

// reserve returns the memory for a buffer. Only a request that holds none may wait for it.
func (f *call) reserve(size int) (memlimit.Reservation, bool) {
	budget := &f.Budgets.ShareReads
	bytes := int64(request.BufferSize(size))
	if f.reads > 0 {
		return budget.ReserveBelow(bytes, budget.Limit())
	}
	return budget.Reserve(bytes-request.UnmeteredBytes, f.c.Aborted, f.c.Stopping)
}
