package partition

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// keylessCluster returns a topic without keys, and its leader. Once it has keys, their window is an
// hour, and a step learns at most 5.
func keylessCluster(t *testing.T) (*cluster, *clusterNode) {
	t.Helper()
	return keysCluster(t, func(s *Settings) {
		s.Keys.By = keyrules.ByNone
		s.Keys.KeysMax = 5 * 64
	})
}

// alterKeys changes the key settings as a node does at cluster version 6.
func (c *cluster) alterKeys(change func(*keyrules.Settings)) {
	current := testSettings()
	c.configure(current)
	c.changeKeys(func(s *keyrules.Settings) {
		change(s)
		s.LearnRevision = current.KeysRevision + 1
	}, c.nodes...)
}

func (c *cluster) turnOn(by keyrules.By) { c.alterKeys(func(s *keyrules.Settings) { s.By = by }) }

// storeRecords stores the records of withHeaders at the offsets of their numbers, 7 in a batch.
func (n *clusterNode) storeRecords(from, to int) {
	n.c.T.Helper()
	for ; from < to; from += 7 {
		wantAck(n.c.T, n.send(withHeaders(from, min(from+7, to))), batch.Offset(from), 0)
	}
}

func (n *clusterNode) awaitLearning() {
	n.c.T.Helper()
	n.c.Until("the end of the learning", func() bool {
		return n.p.Status().KeysUnread == 0 && !n.p.sm.keys.Applied().Learning()
	})
}

func (n *clusterNode) wantUnread(want int64) {
	n.c.T.Helper()
	if got := n.p.Status().KeysUnread; got != want {
		n.c.T.Fatalf("unread offsets = %d, want %d", got, want)
	}
}

// runLearnStep runs the job that a node with held KeyLearn jobs has started, if there is one.
func (n *clusterNode) runLearnStep() {
	n.c.Run()
	if job := n.keyJobs[keydedup.JobLearn]; job != nil {
		n.keyJobs[keydedup.JobLearn] = nil
		job()
	}
	n.c.Run()
}

func TestIdlePartitionLearnsKeysNewestFirstWhileWritesContinue(t *testing.T) {
	c, l := keylessCluster(t)
	l.storeRecords(0, 40)

	l.keyJobsHeld[keydedup.JobLearn] = true
	c.turnOn(keyrules.ByKey)
	l.wantUnread(40) // before the loop has seen the settings
	for l.p.Status().KeysHeld == 0 {
		l.runLearnStep()
	}
	l.wantUnread(35)
	wantAck(t, l.send(numbered(35, 40)), 35, 5)
	wantAck(t, l.send("k0=v new=v"), 40, 0)
	if got := l.p.Status().KeyWindow; got != 0 {
		t.Errorf("effective window during the learning = %v, want 0", got)
	}

	l.keyJobsHeld[keydedup.JobLearn] = false
	l.awaitLearning()
	wantAck(t, l.send(numbered(1, 40)), 1, 39)
	wantAck(t, l.send("k0=v"), 40, 1) // the newer copy counts
	if got := l.p.Status().KeyWindow; got != time.Hour {
		t.Errorf("effective window = %v, want an hour", got)
	}
}

// All records have the same timestamp, so only the log time tells their ages.
func TestLearnedKeysAgeFromTheAppendOfTheirRecords(t *testing.T) {
	c, l := keylessCluster(t)
	l.storeRecords(0, 3)
	c.idle(30 * time.Minute)
	l.storeRecords(3, 5)
	c.idle(30 * time.Minute)
	l.storeRecords(5, 7)
	c.idle(10 * time.Minute)

	c.turnOn(keyrules.ByKey)
	l.awaitLearning()
	l.wantKeysFrom(3, 4)

	c.idle(15 * time.Minute)
	l.wantKeysFrom(3, 4)
	c.idle(10 * time.Minute)
	l.wantKeysFrom(5, 2)
	c.idle(30 * time.Minute)
	l.wantKeysFrom(7, 0)
}

func TestLearningSkipsAbortedRecordsAndWaitsForOpenTransactions(t *testing.T) {
	c, l := keysCluster(t, func(s *Settings) {
		s.Keys.By = keyrules.ByNone
		s.RangesPerFrame = 2
	})
	const transactions = 8
	for i := range transactions {
		b := kafkatest.Transactional(recordsOf(batch.ProducerID(i), 0, numbered(i, i+1)))
		h, _ := batch.ParseHeader(b)
		done := newPending()
		must(t, l.p.Submit(&Submission{Batch: b, Header: h, Acks: -1, Transaction: &txn.Writer{TransactionalID: "app"}, Done: done}))
		c.Run()
		l.onlyJoin().done(txn.Ref{Number: 1}, nil)
		c.expect(done, batch.Offset(i), nil)
	}
	committed := func(i int) bool { return i == 2 || i == 6 }
	end := func(i int) {
		c.expect(l.submitMarker(batch.ProducerID(i), 1, committed(i)), batch.Offset(transactions+i), nil)
	}
	for i := range transactions - 2 {
		end(i)
	}

	c.turnOn(keyrules.ByKey)
	c.Advance(time.Second)
	l.wantUnread(2*transactions - 2)

	end(6)
	end(7)
	l.awaitLearning()
	for i := range transactions {
		if a := l.send(numbered(i, i+1)); a.Err != nil || (a.Duplicates == 1) != committed(i) {
			t.Errorf("resend of transaction %d got %+v, want a duplicate only if that was committed", i, a)
		}
	}
}

func TestKeysOfAnotherSourceAreLearned(t *testing.T) {
	c, l := keylessCluster(t)
	c.turnOn(keyrules.ByKey)
	l.storeRecords(0, 20)

	c.turnOn(keyrules.ByHeader)
	l.awaitLearning()
	wantAck(t, l.send(withHeaders(0, 20)), 0, 20)

	// The keys of deleted records are gone, which the effective window must show.
	l.deleteBefore(10)
	c.idle(10 * time.Minute)
	l.storeRecords(20, 21)
	c.turnOn(keyrules.ByKey)
	l.awaitLearning()
	l.wantKeysFrom(10, 11)
	if got := l.p.Status().KeyWindow; got != 0 {
		t.Errorf("effective window = %v, want 0", got)
	}

	// A snapshot can hold keys that are older than the forgotten ones.
	_, err := keyrules.ParseState(l.p.sm.keys.Applied().AppendTo(nil))
	must(t, err)
}

func TestHeadersInAnotherCaseAreLearnedUnlessThatEndsKeys(t *testing.T) {
	c, l := keylessCluster(t)
	c.alterKeys(func(s *keyrules.Settings) { s.By, s.Header = keyrules.ByHeader, "ID" })
	l.storeRecords(0, 10)
	l.wantKeysFrom(0, 0)

	ignoreCase := func(s *keyrules.Settings) { s.IgnoreCase = true }
	c.alterKeys(ignoreCase)
	l.awaitLearning()
	l.wantKeysFrom(0, 10)

	l.keyJobsHeld[keydedup.JobLearn] = true
	c.alterKeys(ignoreCase)
	l.awaitLearning()
	wantAck(t, l.send(withHeaders(0, 10)), 0, 10)
}

func TestLearningEndsAtTheKeyLimit(t *testing.T) {
	c, l := keylessCluster(t)
	l.storeRecords(0, 28)
	c.alterKeys(func(s *keyrules.Settings) { s.By, s.KeysMax, s.WindowMin = keyrules.ByKey, 10, 0 })
	l.awaitLearning()
	l.wantKeysFrom(18, 10)
}

func TestLearningResumesWhenTheDiskHasSpace(t *testing.T) {
	c, l := keylessCluster(t)
	l.storeRecords(0, 20)

	l.full.Store(true)
	c.turnOn(keyrules.ByKey)
	c.Run()
	l.wantUnread(20)

	l.full.Store(false)
	c.leader().awaitLearning()
	wantAck(t, c.leader().send(numbered(0, 20)), 0, 20)
}

// Raft drops the proposals of a leader that is transferring its leadership.
func TestLearningPausesAfterADroppedProposal(t *testing.T) {
	c, l := keylessCluster(t)
	l.storeRecords(0, 20)
	l.keyJobsHeld[keydedup.JobLearn] = true
	c.turnOn(keyrules.ByKey)
	for l.p.Status().KeysHeld == 0 {
		l.runLearnStep()
	}
	c.Until("the next step", func() bool { return l.keyJobs[keydedup.JobLearn] != nil })

	target, _ := c.others(l)
	c.Cut[[2]int{l.ID, target.ID}] = true
	transfer := l.p.TransferLeadership(target.ReplicaID())
	l.runLearnStep()
	l.wantUnread(15)
	if l.keyJobs[keydedup.JobLearn] != nil {
		t.Fatal("the dropped step is repeated without a pause")
	}

	l.keyJobsHeld[keydedup.JobLearn] = false
	c.Until("the transfer to end", func() bool { return isClosed(transfer) })
	clear(c.Cut)
	l.awaitLearning()
	wantAck(t, l.send(numbered(0, 20)), 0, 20)
}

// Nobody repeats the request, so only the log tells each new leader what is left.
func TestLearningOfTheWindowSurvivesCrashesAndLeaderChanges(t *testing.T) {
	for seed := range testsize.Pick(6, 40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(uint64(seed), 0))
			c, l := keylessCluster(t)
			l.storeRecords(0, 200)
			holdSteps := func(held bool) {
				for _, n := range c.nodes {
					n.keyJobsHeld[keydedup.JobLearn] = held
				}
			}

			holdSteps(true)
			c.turnOn(keyrules.ByHeader)
			for range 3 {
				for range rng.IntN(13) {
					l.runLearnStep()
				}
				c.interruptStep(l, rng)
				l = c.leader()
			}
			if l.p.Status().KeysUnread == 0 {
				t.Fatal("the learning ended before the last fault")
			}

			holdSteps(false)
			l.awaitLearning()
			wantAck(t, l.send(withHeaders(0, 200)), 0, 200)

			for _, n := range c.nodes {
				n.CutPower()
				n.Start()
			}
			l = c.leader()
			l.wantUnread(0)
			wantAck(t, l.send(withHeaders(0, 200)), 0, 200)
		})
	}
}

// interruptStep causes a fault around the leader's next step.
func (c *cluster) interruptStep(l *clusterNode, rng *rand.Rand) {
	switch rng.IntN(3) {
	case 0: // with an entry that is applied, but whose keys are in no run
		l.keyJobsHeld[keydedup.JobFlush] = true
		l.runLearnStep()
		l.CutPower()
		l.Start()
		l.keyJobsHeld[keydedup.JobFlush] = false
	case 1: // with an entry that is never committed
		l.Isolate(true)
		l.runLearnStep()
		c.leader(l.ID)
		l.Isolate(false)
		c.Until("the old leader's step-down", func() bool { return !l.p.Status().Ready })
	default: // with a snapshot in the middle of the learning
		for _, n := range c.nodes {
			n.p.loop.Post(func(time.Time) { n.p.sm.raft.RequestRoll() })
		}
		c.Run()
		for _, n := range c.nodes {
			n.CutPower()
			n.Start()
		}
	}
}
