package partition

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2. A
// key without a value is a tombstone.

// prefixEndings are what a segment can end with. Producer 0 aborts and producer 1 commits, if not
// here, then in the next segment.
var prefixEndings = []struct {
	name  string
	write func(*txnModel)
}{
	{"plain", func(m *txnModel) { m.committed[m.leader().stored(keyed(-1, 0, m.Clock.Now(), "a=1"))] = "a=1" }},
	{"aborted", func(m *txnModel) { m.write(0, "a=2 b=2") }},
	{"abort marker", func(m *txnModel) { m.write(0, "b=3"); m.end(0, false) }},
	{"committed tombstone", func(m *txnModel) { m.write(1, "c=4 a") }},
	{"commit marker", func(m *txnModel) { m.write(1, "c=5"); m.end(1, true) }},
}

func TestConsumersReachTheEndBehindAnyPrefix(t *testing.T) {
	n := len(prefixEndings)
	for i := 0; i < n*n*n*2; i += testsize.Pick(13, 1) {
		a, b, c, open := prefixEndings[i%n], prefixEndings[i/n%n], prefixEndings[i/n/n%n], i >= n*n*n
		name := a.name + "," + b.name + "," + c.name
		if open {
			name += ",open"
		}

		t.Run(name, func(t *testing.T) {
			m := newTxnModel(t, 1)
			a.write(m)
			b.write(m)
			c.write(m)
			l := m.leader()
			end := l.p.Status().HighWatermark
			l.order(nil)

			if open {
				m.write(2, "a=6")
			}
			m.end(0, false)
			m.end(1, true)
			l.decide()
			m.clean(m.nodes...)
			if got := l.p.Cleaning().CleanPoint; got != end {
				t.Fatalf("clean point = %d, want %d", got, end)
			}
			m.checkProgress()

			if !strings.Contains(c.name, "tombstone") && !strings.Contains(b.name, "tombstone") {
				return
			}
			for range 3 { // the compaction mark, then the tombstone floor
				l.decide()
				m.Advance(2 * testDeleteRetention)
				m.clean(m.nodes...)
			}
			m.checkProgress()
		})
	}
}

// checkProgress checks that a fetch advances from every offset, at both isolation levels and on
// all replicas. Like the server, it reads only as much as is reported to be available.
func (m *txnModel) checkProgress() {
	m.T.Helper()
	for _, n := range m.nodes {
		m.checkEveryOffset(n)

		s := n.p.Status()
		for from := range s.HighWatermark {
			a, planErr := n.p.Available(from, 1)
			data, err := n.p.Read(nil, from, a.Bytes, false)
			if must(m.T, errors.Join(planErr, err)); nextOffset(data) <= from {
				m.T.Fatalf("node %d: read_uncommitted is stuck at offset %d of %d", n.ID, from, s.HighWatermark)
			}

			a, planErr = n.p.AvailableStable(from, 1)
			data, _, err = n.p.ReadStable(nil, from, a.Bytes)
			if must(m.T, errors.Join(planErr, err)); (nextOffset(data) > from) != (from < s.LastStable) {
				m.T.Fatalf("node %d: read_committed gets %d bytes at offset %d of %d", n.ID, len(data), from, s.LastStable)
			}
		}
	}
}

// Whatever part of whichever file is corrupt, read_committed gets only committed records. One wrong
// byte hides no intact one, unless it makes a list of aborted transactions unreadable.
func TestReadOnlyReplicaServesExactlyTheCommittedRecords(t *testing.T) {
	for seed, bytes := range []int64{1 << 10, 1 << 20} {
		setSegmentBytes(t, bytes)
		m := newTxnModel(t, uint64(seed))
		m.keepsEpochs = true
		for i := range 36 {
			if m.step(); i == 8 {
				m.leader().order(nil, m.nodes...)
			}
		}
		m.write(0, "a=open")
		m.write(1, "b=behind")
		m.end(1, true)
		m.Advance(time.Second)

		n := m.leader()
		cfg := raftlog.Config{
			FS:       n.FS,
			Dir:      "data/groups/7",
			Identity: testIdentity,
			State:    n.State,
			SameBoot: true,
			Sections: sections.Schema,
		}
		cfg.Identity.Replica = n.ReplicaID()
		lists := countAbortedLists(t, cfg)
		names, err := n.FS.List(cfg.Dir)
		must(t, err)

		for _, name := range slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, ".idx") }) {
			file, err := n.FS.Open(filepath.Join(cfg.Dir, name))
			must(t, err)
			size, err := file.Size()
			must(t, errors.Join(err, file.Close()))

			for at := int64(0); at < size; at += testsize.Pick[int64](701, 67) {
				for _, length := range []int64{1, min(300, size-at)} {
					flip := func() {
						for i := range length {
							n.FlipByte(name, at+i)
						}
					}

					flip()
					if hidden := m.checkReadOnly(cfg); len(hidden) > 0 && length == 1 && countAbortedLists(t, cfg) == lists {
						t.Fatalf("with byte %d of %s wrong, the committed records at %v are not served", at, name, hidden)
					}
					flip()
				}
			}
		}
	}
}

func countAbortedLists(t *testing.T, cfg raftlog.Config) (count int) {
	must(t, raftlog.NewSalvage(cfg).Walk(0, func(_ raftid.Index, e seglog.Entry, _ batch.Header) error {
		if e.Kind == seglog.KindAborted {
			count++
		}
		return nil
	}))
	return count
}

// checkReadOnly consumes a log read-only, and goes on behind each error. It returns the offsets of
// the intact committed records that it got an error for.
func (m *txnModel) checkReadOnly(cfg raftlog.Config) (hidden []batch.Offset) {
	m.T.Helper()
	log, err := offlinelog.OpenReadOnly(cfg)
	must(m.T, err)
	p := OpenReadOnly(cfg.Identity.Replica, 1, ErrCorrupt, log, func(error) {})
	cleanPoint := m.leader().p.Cleaning().CleanPoint

	for from := log.LogStart; from < log.End; from++ {
		got, next, err := consumeCommitted(p, from, 1<<m.random.IntN(13))
		if err == nil && next < log.End {
			m.T.Fatalf("the consumer waits at offset %d of %d without an error", next, log.End)
		}
		for ; from < next; from++ {
			if got[from] != m.committed[from] && (from >= cleanPoint || got[from] != "") {
				m.T.Fatalf("offset %d has %q, want %q", from, got[from], m.committed[from])
			}
		}

		if data, _ := p.Read(nil, from, 0, true); len(data) > 0 && m.committed[from] != "" {
			hidden = append(hidden, from)
		}
	}
	return hidden
}
