package main

import "context"

const (
	keyRoundFile = "internal/replication/keyround/round.go"
	keyQueryFile = "internal/replication/keyround/query.go"
	meetingsFile = "internal/replication/keyround/meetings.go"
	keyAskFile   = keydedupDir + "ask.go"
	keyReplyFile = keydedupDir + "reply.go"
	freeKeysFile = keydedupDir + "fastpath_freekeys.go"
)

// topicKeyBug is a replicaBug that only the seeds with dedup.scope=topic can detect: one in seven.
type topicKeyBug struct{ replicaBug }

func (b topicKeyBug) find(ctx context.Context, cfg config, tmp string) (string, error) {
	return b.search(ctx, cfg, tmp, "-sim.topic")
}

var topicKeyBugs = []replicaBug{
	{"topic keys: a leader has no intents", keyRoundFile, []edit{
		{"case o == nil || o.state != Free:", "case true:"},
	}, 200},
	{"topic keys: the higher partition does not cancel its intent", keyRoundFile, []edit{
		{"o.raise(other, Busy)", ""},
	}, 200},
	{"topic keys: a reply ignores proposals", keyReplyFile, []edit{
		{"if proposed {", "if proposed && false {"},
	}, 200},
	{"topic keys: a proposal counts as stored", keyReplyFile, []edit{
		{"if proposed {", `if h := k.head[in.fingerprints[i]]; proposed {
			return keyround.Finding{Key: f.Key, State: keyround.Stored, Offset: h.offset, Checksum: h.checksum}
		} else if false {`},
	}, 200},
	{"topic keys: an intent counts as stored", keyRoundFile, []edit{
		{"return Busy", "return Stored"},
	}, 200},
	{"topic keys: a leader replies without confirmation", keyReplyFile, []edit{
		{"in.confirming = true\n\trp.raft.ReadIndex(", "in.confirming, in.confirmed = false, true\n(func(func() bool, func(error)) {})("},
	}, 500},
	{"topic keys: an unconfirmed leader reports a stored key", keyReplyFile, []edit{
		{"reply.Unconfirmed && reply.HasStored()", "false"},
	}, 500},
	{"topic keys: the term of a query is ignored", keyReplyFile, []edit{
		{"rp.meetings.NoteQuery(q)", ""},
	}, 500},
	{"topic keys: an unconfirmed reply of any term counts", meetingsFile, []edit{
		{"case known.met && reply.Term == known.term:", "case true:"},
	}, 500},
	{"topic keys: meetings outlive their term", keyStateFile, []edit{
		{"k.meetings = keyround.Meetings{}", ""},
	}, 500},
	{"topic keys: a leader with older settings replies unconfirmed", keyQueryFile, []edit{
		{" || revision < q.Revision", ""},
	}, 500},
	{"topic keys: fingerprints of another secret are used", keyReplyFile, []edit{
		{"case q.Secret == in.scheme.SecretID():", "case q.Term > 0:"},
	}, 200},
	{"topic keys: the fast path ignores stored keys", freeKeysFile, []edit{
		{"if stored ||", "if stored && false ||"},
	}, 200},
	{"topic keys: the fast path ignores proposals", freeKeysFile, []edit{
		{"|| proposed ||", "|| proposed && false ||"},
	}, 200},
	{"topic keys: the fast path ignores intents", freeKeysFile, []edit{
		{"|| intents.Has(fp)", "|| intents.Has(fp) && false"},
	}, 200},
	{"topic keys: a new leader replies before it has applied its log", keyReplyFile, []edit{
		{"if err := k.raft.CheckReady(); err != nil {", `early := k.raft.TermStart() > 0 && !k.raft.CaughtUp()
		if err := k.raft.CheckReady(); early { k.ResetPending() } else if err != nil {`},
		{"!k.host.MetadataStale()", "!early"},
		{"in.confirmed = err == nil", "if rp.raft.TermStart() > 0 && !rp.raft.CaughtUp() { err = nil }\nin.confirmed = err == nil"},
		{"!k.raft.Ready()", "k.raft.TermStart() == 0"},
	}, 500},
	{"topic keys: a reply is made after the term of its confirmation", keyReplyFile, []edit{
		{"failAll(err error) {", "failAll(err error) {\nif err == raftgroup.ErrNotLeader { return }"},
		{"!k.raft.Ready()", "false"},
	}, 500},
	{"topic keys: a round outlives its term", keyStateFile, []edit{
		{"k.RejectQueued(raftgroup.ErrNotLeader)", "a := k.asker\nk.RejectQueued(raftgroup.ErrNotLeader)\na.closed = false\nk.asker = a"},
	}, 500},
	{"topic keys: the replies of an earlier round count", keyAskFile, []edit{
		{"type attempts struct {", "type attempts struct {\nfree []string"},
		{"a.round.Record(partition, replies[i])", `q, asked := a.leader.(*State).queue[0], fmt.Sprint(partition, query)
		if !slices.Contains(q.free, asked) { a.round.Record(partition, replies[i]) }
		if replies[i].OK && replies[i].Findings == nil { q.free = append(q.free, asked) }`},
	}, 200},
	{"topic keys: silence counts as free", keyRoundFile, []edit{
		{"r.raiseAll(partition, Busy)", ""},
	}, 200},
	{"topic keys: a key is added without an intent", keyRoundFile, []edit{
		{"highest.raise(-1, Busy)", ""},
	}, 500},
	{"topic keys: a reply does not check the partition count", keyReplyFile, []edit{
		{"if q.Agreement != k.applied", "if q.Agreement.Partitions = k.applied.Settings().Partitions; q.Agreement != k.applied"},
	}, 200},
	{"topic keys: a reply checks the uncommitted partition count", keyReplyFile, []edit{
		{"if q.Agreement != k.applied.Settings().Agreement()", `applied := k.applied.Settings().Agreement()
		if applied.Partitions = k.pending.Settings().Partitions; q.Agreement != applied`},
	}, 500},
	{"topic keys: an intent always replies busy", keyRoundFile, []edit{
		{"case own < other:", "case true:"},
	}, 200},
	{"topic keys: an intent is always canceled", keyRoundFile, []edit{
		{"case own < other:", "case false:"},
	}, 200},
	{"topic keys: a conflict is acknowledged before it is written", keyAskFile, []edit{
		{"return stepWait", "a.leader.(*State).replaceAsker()\nreturn stepContinue"},
	}, 200},
	{"topic keys: a key counts as stored without min.insync.replicas", keyReplyFile, []edit{
		{"case row.Offset < rp.progress.replicated:", "case true:"},
	}, 500},
}
