package fakenode

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Partition is an in-memory request.Partition. It acknowledges batches from its own goroutine, at
// once unless Hold was called.
type Partition struct {
	Mu       sync.Mutex
	State    partition.Status
	Data     []byte
	Batches  []StoredBatch
	watchers map[partition.Watcher]struct{}
	ReadErr  error
	Stopped  bool
	AckFunc  func(batch.Header) partition.Ack // if set, decides the result of each batch
	Held     bool
	Pending  []*partition.Submission
	// copied is set by Stall. It holds the submissions whose buffers are released.
	copied      map[*partition.Submission][]byte
	Expected    []batch.Identity           // arguments of ExpectRetry
	Arrived     chan *partition.Submission // if set, receives every submission
	SubmitGate  chan struct{}              // if set, Submit waits for it
	DeleteErr   error
	DeleteGate  chan struct{}               // if set, DeleteRecords waits for it or its context
	ConfirmFunc func(context.Context) error // if set, replaces ReadIndex
	OnSearch    func()                      // if set, FindTime calls it first
	OnRead      func()                      // if set, Read calls it first
	// ActiveOffset is where the active segment starts.
	ActiveOffset batch.Offset
	producers    partition.Producers
	// Transactions follows the stored batches, and determines Status.LastStable.
	Transactions txnstate.State
	// ShareQueue, if set, is the result of Shares. Otherwise share groups get no records.
	ShareQueue request.Shares
}

// StoredBatch is a batch and its byte position in Partition.Data.
type StoredBatch struct {
	Header batch.Header
	At     int
}

// NewPartition returns an empty partition that is the ready leader in term 3.
func NewPartition() *Partition {
	return &Partition{
		State:    partition.Status{Ready: true, Term: 3},
		watchers: make(map[partition.Watcher]struct{}),
	}
}

// Submit implements request.Partition.
func (p *Partition) Submit(s *partition.Submission) error {
	p.Mu.Lock()
	full := p.SubmitGate
	p.Mu.Unlock()
	if full != nil {
		<-full
	}
	p.Mu.Lock()
	defer p.Mu.Unlock()
	if p.Stopped {
		return raftgroup.ErrStopped
	}
	if p.Arrived != nil {
		p.Arrived <- s
	}
	p.Pending = append(p.Pending, s)
	if p.copied != nil {
		p.copied[s] = slices.Clone(s.Batch)
		s.Done.ReleaseBuffer()
	}
	if !p.Held {
		go p.Finish(1)
	}
	return nil
}

// Cancel implements request.Partition. The batch stays pending.
func (p *Partition) Cancel(s *partition.Submission) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	i := slices.Index(p.Pending, s)
	if i < 0 {
		return
	}
	p.Pending[i] = s.Detach()
	if b, ok := p.copied[s]; ok {
		p.Pending[i].Batch = b
		delete(p.copied, s)
	} else {
		s.Done.ReleaseBuffer()
	}
	s.Done.Done(partition.Ack{Base: -1, Err: partition.ErrCanceled})
}

// ExpectRetry implements request.Partition.
func (p *Partition) ExpectRetry(id batch.Identity) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.Expected = append(p.Expected, id)
}

// ReadIndex implements request.Partition.
func (p *Partition) ReadIndex(ctx context.Context) error {
	p.Mu.Lock()
	confirm := p.ConfirmFunc
	p.Mu.Unlock()
	if confirm == nil {
		return nil
	}
	return confirm(ctx)
}

// EpochEnd implements request.Partition.
func (p *Partition) EpochEnd(epoch int32) (last int32, end batch.Offset, err error) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	if p.ReadErr != nil || epoch > int32(p.State.Term) {
		return -1, -1, p.ReadErr
	}
	last = epoch
	for _, b := range p.Batches {
		if int32(b.Header.Term) <= epoch {
			last, end = int32(b.Header.Term), b.Header.NextOffset()
		}
	}
	return last, end, nil
}

// Size implements request.Partition.
func (p *Partition) Size() int64 {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	return int64(len(p.Data))
}

// Producers implements request.Partition.
func (p *Partition) Producers(context.Context) (partition.Producers, error) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	return p.producers, p.ReadErr
}

// LookUpKey implements request.Partition. The partition holds each key that is a decimal number, at
// that offset and for another minute.
func (p *Partition) LookUpKey(ctx context.Context, key []byte) (held *keydedup.HeldKey, _ error) {
	if offset, err := strconv.Atoi(string(key)); err == nil {
		held = &keydedup.HeldKey{Offset: batch.Offset(offset), Remaining: time.Minute}
	}
	return held, p.ReadIndex(ctx)
}

// DeleteMirrored implements request.Partition.
func (p *Partition) DeleteMirrored(ctx context.Context, before batch.Offset, fence partition.Fence) (batch.Offset, error) {
	if !fence() {
		return -1, raftgroup.ErrNotLeader
	}
	return p.DeleteRecords(ctx, before)
}

// DeleteRecords implements request.Partition.
func (p *Partition) DeleteRecords(ctx context.Context, before batch.Offset) (batch.Offset, error) {
	p.Mu.Lock()
	err, trimming := p.DeleteErr, p.DeleteGate
	p.Mu.Unlock()
	if trimming != nil {
		select {
		case <-trimming:
		case <-ctx.Done():
			return -1, ctx.Err()
		}
	}
	p.Mu.Lock()
	defer p.Mu.Unlock()
	if before == -1 {
		before = p.State.HighWatermark
	}
	switch {
	case err != nil:
		return -1, err
	case before < 0 || before > p.State.HighWatermark:
		return -1, partition.ErrOutOfRange
	}
	p.State.LogStart = max(p.State.LogStart, before)
	p.notify()
	return p.State.LogStart, nil
}

// Stall is Hold for a partition that commits nothing but whose goroutine runs: it copies each batch
// and releases the buffer at once.
func (p *Partition) Stall() {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.Held, p.copied = true, make(map[*partition.Submission][]byte)
}

// Hold keeps submissions pending, with their buffers, until Finish.
func (p *Partition) Hold() {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.Held = true
}

// Finish completes the first n pending submissions in order.
func (p *Partition) Finish(n int) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	for _, s := range p.Pending[:n] {
		ack := partition.Ack{Base: p.State.NextOffset, LogStart: p.State.LogStart}
		if s.Invalid {
			ack.Base, ack.Err = -1, partition.ErrInvalid
		} else if s.Keyless && p.State.NeedsKeys {
			ack.Base, ack.Err = -1, partition.ErrKeyless
		} else if p.AckFunc != nil {
			ack = p.AckFunc(s.Header)
		}
		b, released := p.copied[s]
		if delete(p.copied, s); !released {
			b = s.Batch
		}
		if ack.Err == nil && ack.Decision.Outcome != dedupe.Duplicate {
			p.place(b)
		}
		// Overwrite the frame to expose any use after release.
		for i := range s.Batch {
			s.Batch[i] = 0xdd
		}
		if !released {
			s.Done.ReleaseBuffer()
		}
		s.Claim.Release()
		s.Done.Done(ack)
	}
	p.Pending = slices.Delete(p.Pending, 0, n)
}

// place appends a batch. The caller must hold Mu.
func (p *Partition) place(b []byte) {
	b = slices.Clone(b)
	batch.SetOffsetAndTerm(b, p.State.NextOffset, p.State.Term)
	h, err := batch.CheckCompacted(b)
	if err == nil && h.Transactional() {
		err = p.Transactions.ApplyBatch(h, b)
	}
	if err != nil {
		panic(err)
	}
	p.Batches = append(p.Batches, StoredBatch{h, len(p.Data)})
	p.Data = append(p.Data, b...)
	p.State.NextOffset = h.NextOffset()
	p.State.HighWatermark = h.NextOffset()
	p.notify()
}

func (p *Partition) notify() {
	for w := range p.watchers {
		w.Changed()
	}
	clear(p.watchers)
}

// SetStatus changes the status and notifies watchers.
func (p *Partition) SetStatus(change func(*partition.Status)) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	change(&p.State)
	p.notify()
}

// Append stores a batch as if a client had produced it.
func (p *Partition) Append(b []byte) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.place(b)
}

// Status implements request.Partition.
func (p *Partition) Status() partition.Status {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	s := p.State
	s.LastStable, s.OpenTransactions = p.lastStable(), p.Transactions.Len()
	return s
}

func (p *Partition) lastStable() batch.Offset {
	return min(max(p.Transactions.LastStable(p.State.HighWatermark), p.State.LogStart), p.State.HighWatermark)
}

// OpenTransactions implements request.Partition.
func (p *Partition) OpenTransactions(context.Context) (list []txn.Open, _ error) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	for _, o := range p.Transactions.All() {
		list = append(list, o.Open)
	}
	return list, p.ReadErr
}

// Watch implements request.Partition.
func (p *Partition) Watch(w partition.Watcher) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	p.watchers[w] = struct{}{}
}

// Unwatch implements request.Partition.
func (p *Partition) Unwatch(w partition.Watcher) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	delete(p.watchers, w)
}

// Watchers returns the number of pending watches.
func (p *Partition) Watchers() int {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	return len(p.watchers)
}

// Available implements request.Partition.
func (p *Partition) Available(from batch.Offset, maxBytes int) (partition.Availability, error) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	return p.available(from, p.State.HighWatermark, maxBytes)
}

// AvailableStable implements request.Partition.
func (p *Partition) AvailableStable(from batch.Offset, maxBytes int) (partition.Availability, error) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	a, err := p.available(from, p.lastStable(), maxBytes)
	a.MayListAborted = p.Transactions.Aborted().Reaches(from)
	return a, err
}

func (p *Partition) available(from, limit batch.Offset, maxBytes int) (partition.Availability, error) {
	b, err := p.find(from, limit, maxBytes, true)
	all, _ := p.find(from, limit, len(p.Data), true)
	h, ok := batch.ParseHeader(b)
	return partition.Availability{Bytes: len(b), More: len(all) > len(b), Sealed: from < p.ActiveOffset, Inside: ok && h.BaseOffset < from}, err
}

// Read implements request.Partition.
func (p *Partition) Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error) {
	if p.OnRead != nil {
		p.OnRead()
	}
	p.Mu.Lock()
	defer p.Mu.Unlock()
	b, err := p.find(from, p.State.HighWatermark, maxBytes, minOne)
	return append(dst, b...), err
}

// ReadStable implements request.Partition.
func (p *Partition) ReadStable(dst []byte, from batch.Offset, maxBytes int) ([]byte, []txnstate.Listed, error) {
	if p.OnRead != nil {
		p.OnRead()
	}
	p.Mu.Lock()
	defer p.Mu.Unlock()
	b, err := p.find(from, p.lastStable(), maxBytes, false)
	aborted, _ := p.Transactions.Aborted().Between(from, p.lastStable(), nil) // there are no frames
	return append(dst, b...), aborted.In(b), err
}

// FreshStable implements request.Partition.
func (p *Partition) FreshStable(batch.Offset, int) []seglog.Range { return nil }

// Fresh implements request.Partition.
func (p *Partition) Fresh(batch.Offset, int) []seglog.Range { return nil } // no files

// FindTime scans all batches.
func (p *Partition) FindTime(from, limit batch.Offset, timestamp int64) (batch.Offset, error) {
	if p.OnSearch != nil {
		p.OnSearch()
	}
	p.Mu.Lock()
	defer p.Mu.Unlock()
	for _, b := range p.Batches {
		if h := b.Header; h.NextOffset() > from && h.BaseOffset < limit && h.MaxTimestamp >= timestamp {
			return h.BaseOffset, p.ReadErr
		}
	}
	return limit, p.ReadErr
}

// NewestTime implements request.Partition.
func (p *Partition) NewestTime(from, limit batch.Offset) (int64, error) {
	p.Mu.Lock()
	defer p.Mu.Unlock()
	newest := int64(-1)
	for _, b := range p.Batches {
		if b.Header.NextOffset() > from && b.Header.BaseOffset < limit {
			newest = max(newest, b.Header.MaxTimestamp)
		}
	}
	return newest, p.ReadErr
}

// ErrDisk is a storage error without a Kafka code.
var ErrDisk = errors.New("disk on fire")

func (p *Partition) find(from, limit batch.Offset, maxBytes int, minOne bool) ([]byte, error) {
	if p.ReadErr != nil || p.State.Withholding && from < p.State.Compaction.Mark {
		return nil, p.ReadErr
	}
	start, end := -1, -1
	for _, b := range p.Batches {
		if b.Header.NextOffset() <= from || b.Header.NextOffset() > limit {
			continue
		}
		if start < 0 {
			start, end = b.At, b.At
		}
		if next := b.At + b.Header.Size; next-start <= maxBytes || minOne && end == start {
			end = next
			continue
		}
		break
	}
	if start < 0 {
		return nil, nil
	}
	return p.Data[start:end], nil
}

// SetProducers gives the partition n producers with seven batches each.
func (p *Partition) SetProducers(n int) {
	table, base := dedupe.New(dedupe.RulesVersion, 0), batch.Offset(0)
	table.SetClock(1_700_000_000_000)
	for id := range batch.ProducerID(n) {
		for k := range batch.Sequence(7) {
			table.Record(batch.Identity{ID: id, Epoch: 2, First: 10 * k, Last: 10*k + 9}, base, 0)
			base += 10
		}
	}
	var producers partition.Producers
	for next := uint64(0); ; {
		if producers.List, next = table.AppendProducerStates(producers.List, next); next == 0 {
			break
		}
	}
	dedupe.SortProducerStates(producers.List)
	producers.LogTime = table.Clock() + 90_000
	p.producers = producers
	p.SetStatus(func(s *partition.Status) { s.Producers = n })
}
