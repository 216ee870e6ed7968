package partition

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2.
//
// A query is written as its keys, and a reply as "waiting", "failed", "ok" or "unconfirmed",
// followed by the keys that are not free. "ok a:0 b:busy" comes from a confirmed leader that has
// stored a at offset 0, and reports keyround.Busy for b.

// check sends a query with the latest settings, and lets no time pass. The result describes the
// reply.
func (n *clusterNode) check(from int32, keys string) *string {
	return n.checkQuery(keyround.Query{From: from}, keys)
}

// checkQuery is check for a query with further fields.
func (n *clusterNode) checkQuery(q keyround.Query, keys string) *string {
	reply := new("waiting")
	q.Agreement = keyrules.Agreement{By: keyrules.ByKey, Partitions: n.p.latestSettings().Keys.Partitions}
	q.Keys = bytes.Fields([]byte(keys))
	n.p.CheckKeys(q, func(r keyround.Reply) {
		*reply = map[bool]string{true: "ok", false: "failed"}[r.OK]
		if r.Unconfirmed {
			*reply = "unconfirmed"
		}
		for _, f := range r.Findings {
			*reply += fmt.Sprintf(" %s:%v", q.Keys[f.Key], []any{keyround.Busy: "busy", keyround.Unavailable: "unavailable", keyround.Stored: f.Offset}[f.State])
		}
	})
	n.c.Run()
	return reply
}

func wantReply(t *testing.T, reply *string, want string) {
	t.Helper()
	if *reply != want {
		t.Fatalf("reply = %q, want %q", *reply, want)
	}
}

func (c *cluster) freeze(frozen bool) {
	for _, n := range c.nodes {
		n.Frozen = frozen
	}
	c.Run()
}

func TestReplyFollowsAKeyFromIntentToCommit(t *testing.T) {
	c, l := topicCluster(t, nil)
	l.holding = true
	l.begin("b=1")
	wantReply(t, l.check(2, "a b c"), "ok a:0 b:busy")
	c.freeze(true)
	l.release()
	wantReply(t, l.check(0, "b"), "ok b:busy")
	c.freeze(false)
	wantReply(t, l.check(0, "b"), "ok b:1")
}

// Only the keys of the stalled entries are unavailable, and the time without entries does not
// count.
func TestProposalThatStallsBecomesUnavailable(t *testing.T) {
	c, l := topicCluster(t, nil)
	c.Advance(2 * keyround.Timeout)
	c.freeze(true)
	l.begin("b=1")
	wantReply(t, l.check(0, "a b c"), "ok a:0 b:busy")
	c.Advance(keyround.Timeout)
	wantReply(t, l.check(0, "a b c"), "ok a:0 b:unavailable")
	c.freeze(false)
	wantReply(t, l.check(0, "b"), "ok b:1")
	c.freeze(true)
	l.begin("c=1")
	wantReply(t, l.check(0, "c"), "ok c:busy")
	c.freeze(false)
}

func TestLowerPartitionCancelsAnIntent(t *testing.T) {
	c, l := topicCluster(t, nil)
	l.holding = true
	p := l.begin("b=1")
	wantReply(t, l.check(0, "b"), "ok")
	l.findings[0]["b"] = l.storedAt7("b=1")
	l.release()
	c.Until("the response", p.ended)
	wantAck(t, p.ack, keydedup.NoOffset, 1)
}

func TestOnlyAConfirmedLeaderWithCommittedSettingsReplies(t *testing.T) {
	c, l := topicCluster(t, nil)
	follower, _ := c.others(l)
	wantReply(t, follower.check(0, "a"), "failed")

	c.freeze(true)
	c.changeKeys(func(k *keyrules.Settings) { k.Partitions = 4 }, c.nodes...)
	wantReply(t, l.check(3, "a"), "failed")
	c.freeze(false)
	wantReply(t, l.check(3, "a"), "ok a:0")

	l.Isolate(true)
	reply := l.check(0, "a")
	c.Until("the reply", func() bool { return *reply != "waiting" })
	wantReply(t, reply, "failed")
}

func TestLeaderThatWasMetConfirmsOnlyStoredKeysAndNewerSettings(t *testing.T) {
	c, l := topicCluster(t, nil)
	met := keyround.Query{Term: 1, Met: true, Revision: l.p.latestSettings().KeysRevision}
	wantReply(t, l.checkQuery(met, "b"), "unconfirmed")
	wantReply(t, l.checkQuery(met, "a b"), "ok a:0")

	// A change of any setting reaches the log, after which confirmations are no longer needed.
	met.Revision++
	wantReply(t, l.checkQuery(met, "b"), "ok")
	c.changeKeys(func(*keyrules.Settings) {}, c.nodes...)
	wantReply(t, l.checkQuery(met, "b"), "ok")
	wantReply(t, l.checkQuery(met, "b"), "unconfirmed")

	l.Isolate(true)
	wantReply(t, l.checkQuery(met, "b"), "unconfirmed")
	stored := l.checkQuery(met, "a")
	c.Until("the reply", func() bool { return *stored != "waiting" })
	wantReply(t, stored, "failed")
}

// A successor learns keys without asking the other partitions, so they would go on trusting its
// deposed predecessor.
func TestDeposedLeaderCallsNoKeyFreeThatItsSuccessorHasLearned(t *testing.T) {
	c, l := keylessCluster(t)
	l.storeRecords(0, 3)
	l.keyJobsHeld[keydedup.JobLearn] = true
	c.alterKeys(func(s *keyrules.Settings) {
		s.By = keyrules.ByKey
		s.Partitions = 3
	})
	c.Until("the start of the learning", func() bool { return l.p.sm.keys.Applied().Learning() })

	scheme := l.p.Status().KeyScheme
	met := keyround.Query{
		Term: 1, Met: true, Revision: l.p.latestSettings().KeysRevision,
		Secret: scheme.SecretID(), Fingerprints: scheme.Fingerprints([][]byte{[]byte("k0")}),
	}
	wantReply(t, l.checkQuery(met, "k0"), "ok")

	l.Isolate(true)
	reply := l.checkQuery(met, "k0")
	c.Until("the reply", func() bool { return *reply != "waiting" })
	wantReply(t, reply, "failed")

	l.keyJobsHeld[keydedup.JobLearn] = false
	l.runLearnStep()
	successor := c.leader()
	successor.awaitLearning()
	wantReply(t, successor.checkQuery(met, "k0"), "ok k0:0")
	met.Fingerprints = scheme.Fingerprints([][]byte{[]byte("new")})
	wantReply(t, successor.checkQuery(met, "new"), "unconfirmed")
}

func TestOnlyAQueryThatChangesNothingGetsItsReplyWithoutATurn(t *testing.T) {
	for name, test := range map[string]struct {
		keys    string
		prepare func(*cluster, *clusterNode)
		change  func(*keyround.Query)
		want    bool
	}{
		"new keys":     {keys: "b c", want: true},
		"stored key":   {keys: "b a"},
		"probe":        {keys: ""},
		"many keys":    {keys: strings.Repeat("b ", maxPeekedLookups)},
		"proposed key": {keys: "c b", prepare: func(c *cluster, l *clusterNode) { c.freeze(true); l.begin("b=1") }},
		"intended key": {keys: "c b", prepare: func(_ *cluster, l *clusterNode) { l.holding = true; l.begin("b=1") }},
		"deposed": {keys: "b", prepare: func(c *cluster, l *clusterNode) {
			l.Isolate(true)
			c.Until("the step-down", func() bool { return !l.p.sm.raft.Ready() })
		}},
		"newer term":      {keys: "b", change: func(q *keyround.Query) { q.Term++ }},
		"not met":         {keys: "b", change: func(q *keyround.Query) { q.Met = false }},
		"newer settings":  {keys: "b", change: func(q *keyround.Query) { q.Revision++ }},
		"more partitions": {keys: "b", change: func(q *keyround.Query) { q.Agreement.Partitions++ }},
		"another secret":  {keys: "b", change: func(q *keyround.Query) { q.Secret[0]++ }},
	} {
		t.Run(name, func(t *testing.T) {
			c, l := topicCluster(t, nil)
			scheme, settings := l.p.Status().KeyScheme, l.p.latestSettings()
			q := keyround.Query{Term: 100, Met: true, Revision: settings.KeysRevision, Secret: scheme.SecretID()}
			l.checkQuery(q, "")
			if test.prepare != nil {
				test.prepare(c, l)
			}

			q.Agreement = keyrules.Agreement{By: keyrules.ByKey, Partitions: settings.Keys.Partitions}
			q.Keys = bytes.Fields([]byte(test.keys))
			q.Fingerprints = scheme.Fingerprints(q.Keys)
			if test.change != nil {
				test.change(&q)
			}
			if got := l.p.peekReply(&q); got.OK != test.want {
				t.Errorf("reply without a turn = %+v, want one: %t", got, test.want)
			}

			// A query that arrives during a turn must wait for its end.
			duringTurn := keyround.Reply{OK: true}
			l.p.loop.Post(func(time.Time) { duringTurn = l.p.peekReply(&q) })
			c.freeze(false)
			if duringTurn.OK {
				t.Error("the replica's state was read during a turn")
			}

			if l.holding {
				l.release()
			}
		})
	}
}

func TestFingerprintsCountOnlyWithTheSameSecret(t *testing.T) {
	_, l := topicCluster(t, nil)
	scheme := l.p.Status().KeyScheme

	// The fingerprint is that of another key, so the reply shows which of the two was used.
	q := keyround.Query{Term: 1, Secret: scheme.SecretID(), Fingerprints: scheme.Fingerprints([][]byte{[]byte("a")})}
	wantReply(t, l.checkQuery(q, "b"), "ok b:0")
	q.Secret[0]++
	wantReply(t, l.checkQuery(q, "b"), "ok")
	wantReply(t, l.checkQuery(q, "a"), "ok a:0")
}

func TestKeyIsStoredOnlyOnMinInSyncReplicas(t *testing.T) {
	c, l := topicCluster(t, func(s *Settings) { s.MinInSync = 3 })
	follower, _ := c.others(l)
	follower.Frozen = true
	l.begin("b=1")
	wantReply(t, l.check(0, "a b c"), "ok a:0 b:busy")
	follower.Kill(true)
	c.Advance(5 * time.Second)
	wantReply(t, l.check(0, "a b c"), "ok a:0 b:unavailable")
}

func TestHungSearchReleasesFlushedMemtables(t *testing.T) {
	c, l := topicCluster(t, nil)
	l.send(numbered(0, 40))
	l.keyJobsHeld[keydedup.JobInquiry] = true
	reply := l.check(0, "a")
	l.send(numbered(40, 80))
	before := l.KeyBudget().Stats().Bytes
	c.Advance(keyround.Timeout + time.Second)
	wantReply(t, reply, "failed")
	if after := l.KeyBudget().Stats().Bytes; after >= before {
		t.Errorf("the index holds %d bytes, want less than %d", after, before)
	}
	l.keyJobsHeld[keydedup.JobInquiry] = false
	wantReply(t, l.check(0, "a"), "ok a:0")
}
