package main

import (
	"context"

	"github.com/oncemq/oncemq/internal/testutil/sim"
)

const shareQueueDir = "internal/replication/sharequeue/"

// shareBug is a replicaBug that only the seeds with share groups can detect.
type shareBug struct{ replicaBug }

func (b shareBug) find(ctx context.Context, cfg config, tmp string) (string, error) {
	return b.searchFrom(ctx, cfg, tmp, sim.ShareSeeds+1)
}

// shareBugs are in the order of the invariants in docs/design/share-groups.md, and then of those in
// the comment of package sharequeue.
var shareBugs = []replicaBug{
	// 1: a confirmed acknowledgment is committed.
	{"shares: an accept is confirmed before its commit", shareQueueDir + "locks.go", []edit{
		{"if wrote {", "if wrote && false {"},
	}, 10},
	// 2: one member gets the confirmation.
	{"shares: any session can acknowledge a locked record", shareQueueDir + "locks.go", []edit{
		{"if span.Value.session == s && ", "if s != nil && "},
	}, 20},
	// 3: a record is finished only for a reason.
	{"shares: the records that a fetch leaves are taken for a gap", shareQueueDir + "acquire.go", []edit{
		{"!q.deliver(d, records) {\n\t\t\t\treturn", "!q.deliver(d, records) {\nbreak"},
	}, 10},
	// 4: delivery counts rise.
	{"shares: a record is sent before its delivery is committed", shareQueueDir + "acquire.go", []edit{
		{"q.frames.await(func(now time.Time, err error) { q.send(now, d, err) })", "q.send(now, d, nil)"},
	}, 10},
	// 5: the state is a function of the log.
	{"shares: a snapshot install loses the delivery state", partitionDir + "statemachine.go", []edit{
		{"sm.shares.applied = s.Shares", ""},
	}, 20},

	{"shares: a delivery that was never sent is a failed attempt", shareQueueDir + "locks.go", []edit{
		{"!span.Value.deadline.IsZero() && matches(span.Value)", "matches(span.Value)"},
	}, 30},
	{"shares: a last attempt comes with other records", shareQueueDir + "acquire.go", []edit{
		{"(last || s.lastAttempt)", "s.lastAttempt"},
	}, 100},
	{"shares: a muted session loses its locks", shareQueueDir + "locks.go", []edit{
		{"l.deadline.Add(l.session.holder.Paused())", "l.deadline"},
	}, 10},
	{"shares: a returned record is not delayed", shareQueueDir + "locks.go", []edit{
		{"q.startDelay(now, span)", "q.makeAvailable(span.Range, span.Value.Count)"},
	}, 10},
	{"shares: a new session does not wait for the coordinator", shareQueueDir + "turns.go", []edit{
		{"s.call = q.calls.started + 1", "s.call = q.calls.started"},
	}, 30},
	{"shares: a record is finished although its dead letter has failed", shareQueueDir + "deadletters.go", []edit{
		{"q.finishFailed(failed, written)", "q.finishFailed(failed, sharestate.AllOffsets.Next)"},
	}, 20},
	{"shares: a group that is used while it parks gives way", shareQueueDir + "places.go", []edit{
		{"if !unchanged || ", "if !unchanged && false || "},
	}, 200},
	{"shares: a leader with stale metadata delivers records", shareQueueDir + "frames.go", []edit{
		{"!p.MetadataStale() && ", ""},
	}, 200},
	{"shares: a new leader starts the delays again", shareQueueDir + "pool.go", []edit{
		{"q.resumeDelay(now, span)", "q.delay(now, span, 0)"},
	}, 30},
	{"shares: a new leader ends the delays", shareQueueDir + "pool.go", []edit{
		{"q.resumeDelay(now, span)", "q.delay(now, span, time.Hour)"},
	}, 300},
	{"shares: a delivery that commits during a pause is sent", shareQueueDir + "acquire.go", []edit{
		{" || q.leader.host.Settings(q.name, q.defaults).Paused", ""},
	}, 50},

	{"shares: ordered: a key without hints skips its rescan", shareQueueDir + "cursors.go", []edit{
		{"if max(k.known, logStart) > cursor.Last {", "if true {"},
	}, 10},
	{"shares: ordered: a rescan is trusted across a gap", shareQueueDir + "scans.go", []edit{
		{" || max(k.known, passed.First) < r.read.First", ""},
	}, 20},
	{"shares: ordered: a stale read ends a search", shareQueueDir + "scans.go", []edit{
		{"readAt(a.Read, max(k.known, passed.First)).Next", "a.Read[0].Next"},
	}, 20},
	{"shares: ordered: a stale read from before a reset is trusted", shareQueueDir + "acquire.go", []edit{
		{"a.Secret == q.group.Secret", "a.Secret.Exists()"},
	}, 50},
	{"shares: ordered: a dropped hint is forgotten", shareQueueDir + "hints.go", []edit{
		{"k.known = k.hints[kept]", ""},
	}, 30},
	{"shares: ordered: a failed head frees its key", shareQueueDir + "deadletters.go", []edit{
		{"q.hold(span)", "q.finish(span.Range)"},
	}, 10},
	{"shares: ordered: a late retry applies to a later failure", shareQueueDir + "holds.go", []edit{
		{" || r.Retries != head.Retries", ""},
	}, 100},
	{"shares: ordered: a skip is confirmed before its commit", shareQueueDir + "holds.go", []edit{
		{"q.frames.awaitAll(", "func(f func(time.Time, error)) { f(now, nil) }("},
	}, 10},
	{"shares: ordered: the order changes with unfinished records", shareQueueDir + "cursors.go", []edit{
		{" || q.group.UnfinishedCount() > 0", ""},
	}, 30},
}

// shareDrillBug is a drillBug outside the partition, which only the drills with share groups reveal.
type shareDrillBug struct{ drillBug }

func (b shareDrillBug) find(ctx context.Context, _ config, tmp string) (string, error) {
	return b.findWith(ctx, b.subtestOf("TestShareEpisodes"), tmp)
}

var shareDrillBugs = []drillBug{
	{"share offsets are reset and deleted", "plain", nodeBug{"nodes: shares: a reset keeps the state ID", overlay{
		"internal/consumergroup/sharegroup/positions.go": {{"o.Share.Deliveries = c.Share.Deliveries",
			"if old := g.store.Position(gr.name, c.Partition); old.Share.Exists() { o.Share = old.Share }"}},
	}, "a share group has skipped a record", 20}},
	{"connections stall", "transactional", nodeBug{"nodes: shares: a fetch ignores the aborted transactions", overlay{
		"internal/server/sharefetch/trim.go": {{"{listed: aborted}", "{listed: aborted[:0]}"}},
	}, "an aborted record was read", 5}},
	{"incremental backups", "plain", nodeBug{"nodes: shares: a restore keeps the state IDs", overlay{
		"internal/backup/restore.go": {{"commits.replaceStateIDs(r.Random)", "error(nil)"}},
	}, "a share group has skipped a record", 30}},
	{"offsets with dead letters are lost and used again", "plain", nodeBug{"nodes: shares: a dead letter's key names only the offset", overlay{
		"internal/cluster/deadletter/failures.go": {{"id, f.offset, origin)", "id, f.offset, origin[:0])"}},
	}, "a share group has skipped a record", 30}},
}

// orderedDrillBug is a drillBug that only the drills of ordered queues reveal.
type orderedDrillBug struct{ drillBug }

func (b orderedDrillBug) find(ctx context.Context, _ config, tmp string) (string, error) {
	return b.findWith(ctx, b.subtestOf("TestShareOrderedEpisodes"), tmp)
}

const holdChanged = "a held key was replayed although it was copied"

var orderedDrillBugs = []drillBug{
	{"lost majority", "transactional", nodeBug{"nodes: shares: ordered: records seem to have no keys", overlay{
		"internal/kafka/share/order.go": {{"if key == nil {", "if true {"}},
	}, "a record was delivered before its key's previous one", 3}},
	{"a restore keeps a held key", "plain", nodeBug{"nodes: shares: ordered: a restore forgets the holds", overlay{
		"internal/consumergroup/store/commits.go": {{"state.Deliveries = p.Deliveries", `state.Deliveries = ""`}},
	}, holdChanged, 3}},
}
