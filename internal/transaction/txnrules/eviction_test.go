package txnrules

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security"
)

// fill lowers the limit so that each new ID has to displace one, and lets the finished IDs become old
// enough for that.
func (f *fixture) fill() {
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

// startMany initializes n new IDs of a principal, and returns the last one's pair.
func (f *fixture) startMany(principal security.Principal, prefix string, n int) (last txn.Pair) {
	f.t.Helper()
	f.principal = principal
	for i := range n {
		last = f.as(fmt.Sprintf("%s%03d", prefix, i)).start()
	}
	return last
}

func (f *fixture) countIDs(prefix string) int {
	return len(slices.DeleteFunc(f.m.IDs(), func(id string) bool { return !strings.HasPrefix(id, prefix) }))
}

// A principal that uses each ID once evicts its own, although those of others are older.
func TestEvictionTakesTheIDsOfTheLargestHolder(t *testing.T) {
	for _, reload := range []bool{false, true} {
		f := newFixture(t)
		idle := f.startMany("User:payments", "p", 10)
		f.pass(1)
		f.startMany("User:flink", "a", 40)
		f.fill()
		if reload {
			f.reload()
		}

		f.startMany("User:flink", "b", 30)
		f.startMany("User:orders", "q", 5)
		if p, a := f.countIDs("p"), f.countIDs("a"); p != 10 || a > 5 {
			t.Fatalf("%d idle IDs of payments and %d of flink are left, want 10 and at most 5", p, a)
		}
		f.as("p009").add(idle, pa).ok()

		// The largest holder takes nothing from a smaller one when its own IDs are too young.
		f.startMany("User:flink", "c", f.countIDs("a"))
		f.as("d000").init(txn.NoPair).fails(txn.ErrFull)
	}
}

// The largest holder keeps its producers while another has IDs that are more likely to be unused.
func TestEvictionSparesTheLargestHolder(t *testing.T) {
	for name, c := range map[string]struct {
		age      Time
		claimant security.Principal
	}{
		"the claimant's older IDs":        {1, "User:flink"},
		"a smaller owner's abandoned IDs": {abandonedAfter, "User:payments"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.startMany("User:flink", "a", 40)
			f.pass(c.age)
			f.startMany("User:payments", "p", 60)
			f.fill()

			f.startMany(c.claimant, "b", 20)
			if p, a := f.countIDs("p"), f.countIDs("a"); p != 60 || a > 21 {
				t.Errorf("%d IDs of payments and %d old ones of flink are left, want 60 and at most 21", p, a)
			}
		})
	}
}

// Open transactions cannot be evicted, and stop only their own principal.
func TestSmallHolderExceedsAFullCoordinator(t *testing.T) {
	f := newFixture(t)
	f.principal = "User:greedy"
	var last txn.Pair
	for i := range 100 {
		last = f.as(fmt.Sprint(i)).start()
		f.add(last, pa).ok()
	}
	f.settings.BytesMax = f.m.stateBytes()
	f.add(last, pb).fails(txn.ErrFull)
	f.as("more").init(txn.NoPair).fails(txn.ErrFull)

	f.add(f.startMany("User:payments", "p", 2), pa, pb).ok()
	f.startMany("User:payments", "q", 2)
	f.as("r").init(txn.NoPair).fails(txn.ErrFull)
}
