package main

import (
	"cmp"
	"context"
)

// replicaBug is a planted bug that the replica simulation must detect. Any failure counts.
type replicaBug struct {
	name, file string
	edits      []edit
	maxSeeds   uint64
}

const (
	partitionDir  = "internal/replication/partition/"
	offlinelogDir = "internal/storage/offlinelog/"
	raftgroupDir  = "internal/replication/raftgroup/"
)

var replicaBugs = []replicaBug{
	{"a retry is acknowledged before its original is committed", partitionDir + "acks.go", []edit{
		{"case f != nil && (w.all || !applied):", "case f != nil && !w.all && !applied:"},
	}, 50},
	{"acks=1 gets its response before the commit", partitionDir + "acks.go", []edit{
		{"func (sm *stateMachine) Replicated() {", "func (sm *stateMachine) Replicated() {\n" +
			"sm.flight.eachUnapplied(func(f *inFlight) { if f.index > 0 && f.index <= sm.raft.FlushedIndex() { sm.releaseCommitted(f) } })"},
	}, 50},
	{"records are removed without the digests of their batches", partitionDir + "digests.go", []edit{
		{"if len(missing) == 0 {", "if true {"},
	}, 50},
	{"appends are not fsynced", "internal/storage/raftlog/flush.go", []edit{
		{"w.log.segments.Sync()", "error(nil)"},
	}, 50},
	{"votes are not persisted", "internal/storage/raftlog/flush.go", []edit{
		{"SetVote(w.log.group, term, vote)", "SetVote(w.log.group, term, vote*0)"},
	}, 500},
	{"a leader serves before it has applied the entries of earlier terms", raftgroupDir + "statemachine.go", []edit{
		{"c.termStart > 0 && c.applied >= c.termStart", "c.termStart > 0"},
	}, 50},
	{"a reelected leader keeps its stale pending state", partitionDir + "statemachine.go", []edit{
		{"invariant.Check(sm.flight.empty(),", "invariant.Check(true,"},
		{"sm.keys.ResetPending()\n\tsm.resetPending()", "sm.keys.ResetPending()"},
		{"sm.resetPending()\n\tsm.releaseReplicated()", "sm.releaseReplicated()"},
	}, 500},
	{"only the leader applies producer expiry", partitionDir + "producers.go", []edit{
		{"sm.table.Expire(c.list)", "if sm.raft.TermStart() > 0 { sm.table.Expire(c.list) }"},
	}, 100},
	{"acks=all does not wait for min.insync.replicas", raftgroupDir + "followers.go", []edit{
		{"f.match[max(len(f.match)-f.minInSync, 0)]", "MaxIndex"},
	}, 50},
	{"ReadIndex succeeds without a quorum", raftgroupDir + "readindex.go", []edit{
		{"case c.members.soleVoter(c.id):", "case c.CaughtUp():"},
	}, 300},
	{"a snapshot install loses the producer state", partitionDir + "statemachine.go", []edit{
		{"parsed.(*dedupe.Table)", "dedupe.New(dedupe.RulesVersion, 0)"},
	}, 100},
	{"truncated batches are acknowledged", partitionDir + "statemachine.go", []edit{
		{"sm.abandonEntries(truncated, raftgroup.ErrLeadershipLost)", "for _, f := range truncated { f.eachResponse(sm.respond) }"},
	}, 100},
	{"truncated batches stay in flight after a step-down", partitionDir + "statemachine.go", []edit{
		{"truncated := sm.flight.truncate(from)", "var truncated []inFlight"},
	}, 100},
	{"each replica expires producers by its own clock", partitionDir + "producers.go", []edit{
		{"idle := max(sm.settings.ProducerExpiration, sm.host.ProducerExpirationMin())", ""},
		{"sm.removeIdle(now, seglog.KindExpire, idle, sm.pending.Producers())",
			"if sm.flight.empty() { sm.table.Expire(sm.pending.Idle(sm.idleBefore(now, sm.settings.ProducerExpiration), 100)) }"},
	}, 100},
	{"a leader change is not recorded", partitionDir + "statemachine.go", []edit{
		{"sm.leaderStart = sm.highWatermark", ""},
	}, 100},
	{"sequence numbers wrap one too early", "internal/replication/dedupe/producer.go", []edit{
		{"batch.AddSequence(p.last[p.n-1], 1)", "batch.AddSequence(p.last[p.n-1], 1) % math.MaxInt32"},
	}, 300},
	{"a segment that truncation makes active again is not rolled", raftgroupDir + "core.go", []edit{
		{"c.rolling = 0", ""},
	}, 300},
}

func (b replicaBug) describe() (string, uint64) { return b.name, b.maxSeeds }
func (b replicaBug) overlay() overlay           { return overlay{b.file: b.edits} }

func (b replicaBug) find(ctx context.Context, cfg config, tmp string) (string, error) {
	return b.search(ctx, cfg, tmp)
}

// search is find with flags for the simulation.
func (b replicaBug) search(ctx context.Context, cfg config, tmp string, flags ...string) (string, error) {
	return b.searchFrom(ctx, cfg, tmp, 1, flags...)
}

func (b replicaBug) searchFrom(ctx context.Context, cfg config, tmp string, first uint64, flags ...string) (string, error) {
	binary, err := b.overlay().build(ctx, replicaSim, tmp)
	if err != nil {
		return "", err
	}
	p := &seedPool{binary: binary, dir: tmp, flags: flags, next: first, counts: map[string]int{}}
	p.more = func(started uint64) bool { return started < b.maxSeeds }
	p.run(ctx, cfg.parallel)
	return cmp.Or(failureLine.FindString(p.failure), p.failure), ctx.Err()
}
