package partition

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2. A
// key without a value is a tombstone.

// txnModel writes transactions to a compacted cluster, and knows what consumers must get.
type txnModel struct {
	*cluster
	random    *rand.Rand
	producers [3]modelProducer // by ID
	committed map[batch.Offset]string
	number    txn.Number
	// keepsEpochs makes a producer use one epoch for all its transactions, as older clients do.
	keepsEpochs bool
}

type modelProducer struct {
	epoch    batch.Epoch
	sequence batch.Sequence
	number   txn.Number              // of the open transaction, or 0
	records  map[batch.Offset]string // of the open transaction, as for keyed
}

func newTxnModel(t *testing.T, seed uint64) *txnModel {
	c := newCluster(t, seed, func(c *cluster) {
		c.configure = func(s *Settings) { compacted(s); s.RangesPerFrame = 4 }
	})
	return &txnModel{cluster: c, random: rand.New(rand.NewPCG(seed, 0)), committed: map[batch.Offset]string{}}
}

// write adds records to a producer's transaction, which it begins if necessary.
func (m *txnModel) write(id batch.ProducerID, records string) {
	l, p, words := m.leader(), &m.producers[id], strings.Fields(records)
	plain := keyed(id, 0, m.Clock.Now(), records)
	b := kafkatest.Transactional(withTimestamp(batchOf(id, p.epoch, p.sequence, int32(len(words)), plain[batch.HeaderSize:]), m.Clock.Now()))
	h, _ := batch.ParseHeader(b)
	done, base := newPending(), l.p.Status().NextOffset
	must(m.T, l.p.Submit(&Submission{Batch: b, Header: h, Transaction: &txn.Writer{TransactionalID: "app"}, Done: done}))
	if m.Run(); p.number == 0 {
		m.number++
		p.number, p.records = m.number, map[batch.Offset]string{}
		l.onlyJoin().done(txn.Ref{Number: p.number}, nil)
	}
	m.expect(done, base, nil)
	for i, word := range words {
		p.records[base+batch.Offset(i)] = word
	}
	p.sequence += batch.Sequence(len(words))
}

// end ends a producer's transaction, if it has one.
func (m *txnModel) end(id batch.ProducerID, commit bool) {
	l, p := m.leader(), &m.producers[id]
	if p.number == 0 {
		return
	}
	marker := l.p.Status().NextOffset
	m.expect(l.submitMarker(id, p.number, commit), marker, nil)
	for offset, word := range p.records {
		if commit {
			m.committed[offset] = word
		}
	}
	p.number = 0
	if !m.keepsEpochs {
		*p = modelProducer{epoch: p.epoch + 1}
	}
}

func (m *txnModel) step() {
	id, words := batch.ProducerID(m.random.IntN(len(m.producers))), make([]string, 1+m.random.IntN(2))
	for i := range words {
		if words[i] = string(rune('a' + m.random.IntN(6))); m.random.IntN(4) > 0 {
			words[i] += fmt.Sprint("=", m.random.IntN(100))
		}
	}
	if m.random.IntN(6) == 0 {
		m.committed[m.leader().stored(keyed(-1, 0, m.Clock.Now(), words[0]))] = words[0]
		return
	}
	if m.write(id, strings.Join(words, " ")); m.random.IntN(3) > 0 {
		m.end(id, m.random.IntN(3) == 0)
	}
}

// consumeCommitted reads like a read_committed consumer until a read is empty.
func consumeCommitted(p *Replica, from batch.Offset, maxBytes int) (map[batch.Offset]string, batch.Offset, error) {
	got := map[batch.Offset]string{}
	for {
		data, listed, err := p.Stable().Read(nil, from, maxBytes, true)
		if err != nil || len(data) == 0 {
			return got, from, err
		}
		aborted := map[batch.ProducerID]bool{}
		for len(data) > 0 {
			h, _ := batch.ParseHeader(data)
			for ; len(listed) > 0 && listed[0].FirstOffset <= h.LastOffset(); listed = listed[1:] {
				aborted[listed[0].ProducerID] = true
			}
			for r := range record.All(data[batch.HeaderSize:h.Size], h) {
				if h.Control() || aborted[h.ProducerID] || r.Offset < from {
					continue
				}
				if got[r.Offset] = string(r.Key); r.Value != nil {
					got[r.Offset] += "=" + string(r.Value)
				}
			}
			if h.Control() {
				delete(aborted, h.ProducerID)
			}
			from, data = h.NextOffset(), data[h.Size:]
		}
	}
}

// checkRead checks that a consumer gets only committed records, and all that may not be removed.
func (m *txnModel) checkRead(n *clusterNode, from batch.Offset) {
	m.T.Helper()
	s := n.p.Status()
	if s.Withholding && from < s.Compaction.Mark {
		return
	}
	got, next, err := consumeCommitted(n.p, from, 1<<m.random.IntN(13))
	if err != nil || next != max(from, s.LastStable) {
		m.T.Fatalf("node %d read from offset %d up to %d, %v; status %+v", n.ID, from, next, err, s)
	}
	for offset, word := range got {
		if m.committed[offset] != word {
			m.T.Fatalf("node %d returns %q at offset %d, which was not committed", n.ID, word, offset)
		}
	}
	newest := map[byte]batch.Offset{}
	for offset, word := range m.committed {
		if offset < s.Compaction.Target {
			newest[word[0]] = max(newest[word[0]], offset)
		}
	}
	for offset, word := range m.committed {
		removable := offset < newest[word[0]] || len(word) == 1 && offset < s.Compaction.Floor
		if from <= offset && offset < s.LastStable && !removable && got[offset] == "" {
			m.T.Fatalf("node %d lacks %q at offset %d in a read from %d; status %+v", n.ID, word, offset, from, s)
		}
	}
}

func (m *txnModel) checkEveryOffset(n *clusterNode) {
	m.T.Helper()
	for s := n.p.Status(); s.LogStart <= s.HighWatermark; s.LogStart++ {
		m.checkRead(n, s.LogStart)
	}
}

// interruptedPass cleans with tiny maps and files, reads meanwhile, and may stop anywhere.
func (m *txnModel) interruptedPass(n *clusterNode) {
	stop, left := errors.New("stop"), m.random.IntN(150)
	o := passOptions(func() error {
		s := n.p.Status()
		m.checkRead(n, s.LogStart+batch.Offset(m.random.IntN(int(s.HighWatermark-s.LogStart)+1)))
		if left--; left < 0 {
			return stop
		}
		return nil
	})
	o.MapBytes, o.FileBytes = 64<<m.random.IntN(4), 64<<m.random.IntN(4)
	if _, err := n.p.Clean(m.T.Context(), o); !errors.Is(err, stop) && !errors.Is(err, ErrPostponed) {
		must(m.T, err)
	}
	m.Run()
}

func (m *txnModel) restart(n *clusterNode) {
	n.Kill(true)
	n.Start()
	m.leader()
	m.Advance(time.Second)
}

// Replicas clean in different steps while transactions interleave, the log start moves into them
// and nodes restart. Consumers get exactly the committed records, and the prefixes end up equal.
func TestCompactionOfTransactionsMatchesTheModel(t *testing.T) {
	setSegmentBytes(t, 1<<10)
	for seed := range testsize.Pick[uint64](1, 4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			m := newTxnModel(t, seed)
			for range 5 {
				for range 12 {
					m.step()
				}
				l := m.leader()
				if m.random.IntN(4) == 0 {
					l.moveLogStart(l.p.Status().LastStable + batch.Offset(m.random.IntN(4)-2))
				}
				if l.order(nil); l.p.Status().Compaction.Target > l.p.Status().LastStable {
					t.Fatalf("the target is above the last stable offset: %+v", l.p.Status())
				}
				for _, n := range m.nodes {
					for range m.random.IntN(3) {
						m.interruptedPass(n)
					}
				}
				n := m.nodes[m.random.IntN(len(m.nodes))]
				m.restart(n)
				m.checkEveryOffset(n)
			}
			for id := range batch.ProducerID(len(m.producers)) {
				m.end(id, id == 0)
			}
			m.leader().order(nil, m.nodes...)
			for range 3 { // the mark, then the floor
				m.leader().decide()
				m.Advance(2 * testDeleteRetention)
				m.clean(m.nodes...)
			}
			m.checkPrefixesEqual()
		})
	}
}

// moveLogStart deletes the records below an offset, if that is in the log.
func (n *clusterNode) moveLogStart(to batch.Offset) {
	if s := n.p.Status(); s.LogStart < to && to <= s.HighWatermark {
		go func() { _, _ = n.p.DeleteRecords(n.c.T.Context(), to) }() // the status shows the result
		for n.p.Status().LogStart < to {
			n.c.Advance(10 * time.Millisecond)
			runtime.Gosched()
		}
	}
}

func (m *txnModel) checkPrefixesEqual() {
	s := m.leader().p.Status()
	want, err := m.leader().p.prefix.Digest(s.LogStart, s.HighWatermark)
	must(m.T, err)
	for _, n := range m.nodes {
		m.checkEveryOffset(n)
		got, err := n.p.prefix.Digest(s.LogStart, s.HighWatermark)
		if cleanPoint := n.p.prefix.Manifest().CleanPoint; got != want || err != nil || cleanPoint != s.HighWatermark {
			m.T.Errorf("node %d has the digest %x up to offset %d, %v; want %x up to %d", n.ID, got, cleanPoint, err, want, s.HighWatermark)
		}
	}
}

func TestAbortedTombstoneDeletesNothing(t *testing.T) {
	m := newTxnModel(t, 1)
	m.write(0, "a=1")
	m.end(0, true)
	m.write(0, "a b=1")
	l := m.leader()
	if l.order(nil, l); l.p.Status().Compaction.Target != 0 {
		t.Fatalf("a segment with an open transaction is compacted: %+v", l.p.Status())
	}
	m.end(0, false) // in the next segment
	l.decide()
	m.clean(l)
	var kept []batch.Offset
	must(t, l.p.prefix.EachBatch(0, 5, func(h batch.Header, _ []byte) error {
		kept = append(kept, h.BaseOffset)
		return nil
	}))
	got, next, err := consumeCommitted(l.p, 0, 1<<20)
	if l.p.Cleaning().CleanPoint != 4 || !slices.Equal(kept, []batch.Offset{0}) || len(got) != 1 || got[0] != "a=1" || next != 5 || err != nil {
		t.Errorf("the prefix has the offsets %v, and a consumer gets %v up to %d, %v; want only a=1, up to 5", kept, got, next, err)
	}
}

// A loss can leave a state whose frame is not in the log, or a target beyond an open transaction.
func TestPassCleansNothingOfUnknownOutcome(t *testing.T) {
	m := newTxnModel(t, 1)
	m.write(0, "a=1")
	m.end(0, false)
	l := m.leader()
	l.order(nil)
	l.p.loop.Post(func(time.Time) { l.p.sm.txns.applied.ApplyFrame(txnstate.Frame{{Marker: 1}}) })
	m.Run()
	if stats, err := l.p.Clean(t.Context(), passOptions(nil)); !errors.Is(err, errFrameMissing) || stats.CleanPoint != 0 {
		t.Errorf("pass without the frame = %+v, %v; want a failure", stats, err)
	}
	s := l.p.Status()
	s.OpenTransactions, s.LastStable, s.Compaction.Floor = 1, 1, 2
	if goal := goalOf(&s, true); goal.Target != 1 || goal.Floor != 1 {
		t.Errorf("goal = %+v, want it to end at the last stable offset 1", goal)
	}
}

// Batches that are sent unread cannot get a list of aborted transactions.
func TestOnlyStableBatchesWithoutAbortsAreSentUnread(t *testing.T) {
	m := newTxnModel(t, 1)
	for _, commit := range []bool{true, false, true} {
		m.write(0, "a=1")
		m.end(0, commit)
	}
	m.write(0, "a=2")
	p := m.leader().p
	for _, x := range []struct {
		from     batch.Offset
		maxBytes int
		next     batch.Offset // 0 if the batches must be read
		mayList  bool
	}{{0, 160, 2, true}, {0, 1 << 20, 0, true}, {3, 1 << 20, 0, true}, {4, 1 << 20, 6, false}, {6, 1 << 20, 0, false}} {
		var next batch.Offset
		for _, r := range p.FreshStable(x.from, x.maxBytes) {
			_, next = r.Offsets()
		}
		if a, err := p.AvailableStable(x.from, x.maxBytes); next != x.next || a.MayListAborted != x.mayList || err != nil {
			t.Errorf("%+v: unread up to offset %d, available %+v, %v", x, next, a, err)
		}
	}
}
