package txnrules

import (
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// fill lowers the limit so that each new ID has to displace one, and lets the finished IDs become old
// enough for that.
func (f *fixture) fill() {
	f.settings.Evict = true
	f.settings.BytesMax = 2 * (f.m.stateBytes() - 1)
	f.pass(keepAfterInit)
}

// as sets the transactional ID of the next requests.
func (f *fixture) as(id string) *fixture {
	f.id = id
	return f
}

func (f *fixture) wantIDs(want ...string) {
	f.t.Helper()
	if got := f.m.IDs(); !slices.Equal(got, want) {
		f.t.Fatalf("IDs() = %q, want %q", got, want)
	}
}

func TestEvictionTakesTheOldestFinishedID(t *testing.T) {
	for _, reload := range []bool{false, true} {
		f := newFixture(t)
		f.add(f.as("ongoing").start(), pa).ok()
		p := f.as("ending").start()
		f.add(p, pa).ok()
		f.end(p, commit, oldClient).ok()
		for _, id := range []string{"a", "b", "a"} {
			f.as(id).start()
			f.pass(1)
		}

		f.fill()
		if reload {
			f.reload()
		}
		f.as("c").start()
		f.wantIDs("a", "c", "ending", "ongoing")
		f.as("d").start()
		f.as("e").init(txn.NoPair).fails(txn.ErrFull)

		f.reload()
		f.wantIDs("c", "d", "ending", "ongoing")
	}
}

func TestEviction(t *testing.T) {
	runScenarios(t, []scenario{
		{"a commit can be retried for a minute, and never looks aborted", func(f *fixture, p txn.Pair) {
			f.add(p, pa).ok()
			f.end(p, commit, newClient).ok()
			f.deliver(nil)
			f.fill()

			f.pass(keepAfterEnd - keepAfterInit - 1)
			f.as("next").init(txn.NoPair).fails(txn.ErrFull)
			f.as(testID).end(p, commit, newClient).returns(raised(p))

			f.pass(1)
			f.as("next").start()
			f.as(testID).end(p, commit, newClient).fails(txn.ErrProducerID)
			f.end(p, abort, newClient).fails(txn.ErrProducerID)
			f.init(p).fails(txn.ErrFenced)
		}},
		{"a zombie stays fenced after a crash at any record, and after a rewrite", func(f *fixture, zombie txn.Pair) {
			f.start()
			f.fill()
			before := len(f.log)
			f.as("next").start()

			for n := before; n <= len(f.log); n++ {
				newFixture(f.t, f.log[:n:n]...).init(zombie).fails(txn.ErrFenced)
			}

			var rewritten []Record
			f.m.LiveRecords("", func(r Record) bool {
				rewritten = append(rewritten, r)
				return true
			})
			newFixture(f.t, rewritten...).init(zombie).fails(txn.ErrFenced)
		}},
		{"the mark expires like an ID", func(f *fixture, p txn.Pair) {
			f.fill()
			f.as("next").start()

			f.m.Expire(f.now, time.Second, f.wall()+1<<30)
			f.pass(1000)
			f.m.Expire(f.now, time.Second, f.wall()-1001)
			f.as(testID).init(p).fails(txn.ErrFenced)

			f.m.Expire(f.now, time.Second, f.wall()-1000)
			f.flush()
			f.reload()
			f.init(p).ok()
		}},
		{"under a lower limit a transaction evicts other IDs", func(f *fixture, p txn.Pair) {
			f.as("newer").start()
			f.fill()
			f.settings.BytesMax /= 2

			f.as(testID).add(p, pa).ok()
			f.wantIDs(testID)
		}},
	})
}
