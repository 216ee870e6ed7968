package partition

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// sentBatch is a batch that a client has sent.
type sentBatch struct {
	identity batch.Identity
	n        int32
	key      string // its record bytes, which are unique
	at       time.Time
	base     batch.Offset // -1 unless acknowledged
}

func (l sentBatch) bytes() []byte {
	return withTimestamp(batchOf(l.identity.ID, l.identity.Epoch, l.identity.First, l.n, []byte(l.key)), l.at)
}

// producerModel is what a client knows about one producer.
type producerModel struct {
	batches []sentBatch
	// The partition must deduplicate batches[sure:], as far as its window reaches. Earlier ones may
	// have expired.
	sure int
	used time.Time
}

// clientModel is what the clients of a partition know.
type clientModel struct {
	producers map[batch.ProducerID]*producerModel
	anonymous []sentBatch
	rejected  []string // keys of batches reported as not stored
	// started is the highest acknowledged log start offset, startMax the highest requested.
	started, startMax batch.Offset
}

func (b *clientModel) clone() clientModel {
	c := *b
	c.producers = make(map[batch.ProducerID]*producerModel)
	for id, p := range b.producers {
		own := *p
		own.batches = slices.Clone(p.batches)
		c.producers[id] = &own
	}
	c.anonymous, c.rejected = slices.Clone(b.anonymous), slices.Clone(b.rejected)
	return c
}

// script runs random operations on a partition.
type script struct {
	t     *testing.T
	rng   *rand.Rand
	fs    vfs.FS
	boot  byte
	clock *replicatest.Clock
	s     *stack
	// faults is set if disk operations fail, so opening and closing may return errors.
	faults bool
	// wal is set if the next open enables a write-ahead log. Every other one does.
	wal bool

	ids  batch.ProducerID
	keys int

	mu    sync.Mutex
	model clientModel
	// ended is the write error that would end the process.
	ended error
}

func newScript(t *testing.T, fs vfs.FS, seed uint64) *script {
	return &script{
		t: t, rng: rand.New(rand.NewPCG(seed, 5)), fs: fs, boot: 1, clock: replicatest.NewClock(),
		model: clientModel{producers: map[batch.ProducerID]*producerModel{}},
	}
}

// scriptSettings returns small limits, so that each is reached soon.
func scriptSettings() *Settings {
	s := testSettings()
	s.ProducersMax, s.ProducerEvictionMinAge, s.ProducerExpiration = 6, 40*time.Second, 2*time.Minute
	s.Retention, s.RetentionBytes, s.SegmentAge = 3*time.Minute, 15_000, 2*time.Minute
	return s
}

// open opens the partition and returns the first error.
func (c *script) open() error {
	state, log, err := openLog(c.fs, c.boot, initialSnapshot())
	if err != nil {
		return err
	}
	c.s = newStack(c.t, c.fs, state, log)
	c.s.clock, c.s.settings = c.clock, scriptSettings()
	made := make(chan struct{})
	var flushers *raftlog.Flushers
	flushers = raftlog.NewFlushers(2, state, raftlog.Events{
		Fatal: c.end,
		Full: func(error) { // a snapshot job can call it after the next boot has replaced c.s
			<-made
			flushers.Retry()
		},
	})
	if c.wal {
		flushers.EnableWAL(raftlog.WALConfig{
			Bytes: 16<<10 + c.rng.Int64N(48<<10), LargeFlushBytes: 500 + c.rng.Int64N(2000), BufferAfter: max(c.rng.IntN(8)-4, 1),
		})
	}
	c.wal = !c.wal
	c.s.flushers = flushers
	close(made)
	if c.s.partition, err = Open(testReplica, c.s.config(), c.s.host, c.s.settings); err != nil {
		flushers.Close()
		return errors.Join(err, log.Close(), state.Close())
	}
	if err := c.s.partition.WaitOpen(c.t.Context()); err != nil {
		c.close()
		return err
	}
	return nil
}

func (c *script) end(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended == nil {
		c.ended = err
	}
}

func (c *script) failure() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ended
}

func (c *script) close() {
	err := c.s.partition.Close()
	c.s.flushers.Close()
	if err = errors.Join(err, c.s.state.Close()); err != nil && !c.faults {
		c.t.Error(err)
	}
}

// turn runs one random operation. If the process would end, it closes the partition and returns
// false.
func (c *script) turn() bool {
	c.clock.Advance(time.Duration(c.rng.IntN(12_000)) * time.Millisecond)
	switch k := c.rng.IntN(100); {
	case k < 60:
		c.produce()
	case k < 66:
		c.noteExpirable()
		c.s.flushers.AgeWAL()
		c.s.flushers.AgeWAL() // the second call starts a checkpoint of all records so far
		c.s.partition.ScheduleMaintenance(raftgroup.TaskExpireProducers)
		c.s.do(func(time.Time) {}) // before the clock advances
	case k < 72:
		c.noteExpirable()
		c.s.partition.EvictIdle(time.Duration(c.rng.IntN(60))*time.Second, c.rng.IntN(3)+1)
		c.s.do(func(time.Time) {})
	case k < 78:
		c.s.partition.loop.Post(func(time.Time) { c.s.partition.sm.raft.RequestRoll() })
	case k < 84:
		c.startMayMove(c.s.partition.Status().HighWatermark)
		maintain(c.s.partition, raftgroup.TaskRetention|raftgroup.TaskRetrySnapshots)
	case k < 92:
		c.deleteRecords()
	default:
		c.close()
		if c.failure() != nil {
			return false
		}
		if err := c.open(); err != nil {
			if !c.faults {
				c.t.Fatalf("open again: %v", err)
			}
			return false
		}
	}
	if c.failure() != nil {
		c.close()
		return false
	}
	return true
}

// noteExpirable marks the producers that may be removed from now on: those idle for the minimum
// eviction age.
func (c *script) noteExpirable() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.model.producers {
		if c.clock.Now().Sub(p.used) >= c.s.settings.ProducerEvictionMinAge {
			p.sure = len(p.batches)
		}
	}
}

func (c *script) startMayMove(to batch.Offset) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.model.startMax = max(c.model.startMax, to)
}

func (c *script) deleteRecords() {
	st := c.s.partition.Status()
	before := st.HighWatermark - batch.Offset(c.rng.IntN(20))
	if before < 0 {
		before = -1
	}
	c.startMayMove(max(before, st.HighWatermark))
	start, err := c.s.partition.DeleteRecords(c.t.Context(), before)
	if err != nil {
		c.mustHaveEnded(err)
		return
	}
	if start < before {
		c.t.Errorf("deleted before %d, the log starts at %d", before, start)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.model.started = max(c.model.started, start)
}

// mustHaveEnded checks that a fatal disk error explains err.
func (c *script) mustHaveEnded(err error) {
	c.t.Helper()
	if !errors.Is(err, raftgroup.ErrStopped) && !errors.Is(err, raftgroup.ErrOffline) {
		c.t.Errorf("unexpected %v", err)
		return
	}
	replicatest.WaitFor(c.t, func() bool { return c.failure() != nil })
}

// scriptDone is the Completion of a sentBatch.
type scriptDone struct {
	c         *script
	id        batch.ProducerID
	key       string
	duplicate batch.Offset // expected offset of a retry, or -1
	ended     chan struct{}
}

func (d *scriptDone) ReleaseBuffer() {}

// Done records the response immediately, so that a later crash must honor it.
func (d *scriptDone) Done(a Ack) {
	defer close(d.ended)
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	if d.duplicate >= 0 {
		if a.Err == nil && (a.Base != d.duplicate || a.Decision.Outcome != dedupe.Duplicate) {
			d.c.t.Errorf("retry of %q, stored at %d: %+v", d.key, d.duplicate, a)
		}
		return
	}
	lines := &d.c.model.anonymous
	if d.id >= 0 {
		lines = &d.c.model.producers[d.id].batches
	}
	at := slices.IndexFunc(*lines, func(l sentBatch) bool { return l.key == d.key })
	switch {
	case a.Err == nil:
		(*lines)[at].base = a.Base
	case errors.Is(a.Err, ErrTooManyProducers) || errors.Is(a.Err, raftgroup.ErrOffline):
		*lines = slices.Delete(*lines, at, at+1)
		d.c.model.rejected = append(d.c.model.rejected, d.key)
	case !errors.Is(a.Err, raftgroup.ErrStopped):
		d.c.t.Errorf("response to %q: %+v", d.key, a)
	}
}

// produce sends several batches at once and waits for the responses.
func (c *script) produce() {
	c.noteExpirable()
	var waiting []*scriptDone
	fresh := map[batch.ProducerID]bool{}
	for range c.rng.IntN(5) + 1 { // as many as a client has in flight
		d := &scriptDone{c: c, duplicate: -1, ended: make(chan struct{})}
		b, ok := c.draw(d, fresh)
		if !ok {
			continue
		}
		h, fault := batch.CheckProduce(b)
		if fault != batch.FaultNone {
			c.t.Fatalf("invalid test batch: %v", fault)
		}
		must(c.t, c.s.partition.Submit(&Submission{Batch: b, Header: h, Done: d}))
		waiting = append(waiting, d)
	}
	for _, d := range waiting {
		wait(c.t, "the response to "+d.key, d.ended)
	}
}

// draw returns a producer's next batch, the first of a new producer or epoch, a retry, or a
// non-idempotent batch. fresh holds this turn's producers that may be rejected; they send nothing
// more in it.
func (c *script) draw(d *scriptDone, fresh map[batch.ProducerID]bool) ([]byte, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.keys++
	d.key = fmt.Sprintf("<%d>%s", c.keys, bytes.Repeat([]byte("."), c.rng.IntN(900)))
	l := sentBatch{identity: batch.Identity{ID: -1, Epoch: -1, First: -1, Last: -1}, n: int32(c.rng.IntN(4) + 1), key: d.key, at: c.clock.Now(), base: -1}
	ids := slices.Sorted(maps.Keys(c.model.producers))
	k := c.rng.IntN(100)
	switch {
	case k < 8:
		d.id = -1
		c.model.anonymous = append(c.model.anonymous, l)
		return l.bytes(), true
	case k < 20 || len(ids) == 0:
		c.ids += batch.ProducerID(c.rng.IntN(2)+1) | batch.ProducerID(c.rng.IntN(10)/9)<<32
		d.id = c.ids
		c.model.producers[d.id] = &producerModel{}
		l.identity = batch.Identity{ID: d.id}
		fresh[d.id] = true
	default:
		d.id = ids[max(len(ids)-1-c.rng.IntN(8), 0)]
		if fresh[d.id] {
			return nil, false
		}
		p := c.model.producers[d.id]
		if len(p.batches) == 0 { // its first batch was rejected
			l.identity = batch.Identity{ID: d.id}
		} else if newest := p.batches[len(p.batches)-1]; k < 35 && c.retry(d, p) {
			return d.bytesOf(p), true
		} else if l.identity = newest.identity; k < 40 && newest.base >= 0 {
			// no outcome is unknown
			l.identity.Epoch++
			l.identity.First = 0
		} else {
			l.identity.First = batch.AddSequence(newest.identity.Last, 1)
		}
		fresh[d.id] = p.sure == len(p.batches)
	}
	l.identity.Last = batch.AddSequence(l.identity.First, l.n-1)
	p := c.model.producers[d.id]
	p.batches, p.used = append(p.batches, l), c.clock.Now()
	return l.bytes(), true
}

// retry picks an acknowledged batch that must be deduplicated.
func (c *script) retry(d *scriptDone, p *producerModel) bool {
	at := max(len(p.batches)-1-c.rng.IntN(5), 0)
	l := p.batches[at]
	if at < p.sure || l.base < 0 || l.identity.Epoch != p.batches[len(p.batches)-1].identity.Epoch {
		return false
	}
	d.key, d.duplicate = l.key, l.base
	return true
}

func (d *scriptDone) bytesOf(p *producerModel) []byte {
	return p.batches[slices.IndexFunc(p.batches, func(l sentBatch) bool { return l.key == d.key })].bytes()
}
