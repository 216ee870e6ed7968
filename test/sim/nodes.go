package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
)

// nodeBug is a planted bug that removes a safeguard. The whole-node simulation must then report a
// matching violation.
type nodeBug struct {
	name      string
	edits     overlay
	violation string // part of the expected report
	maxSeeds  uint64
}

// livenessBug is a nodeBug that only partial failures reveal.
type livenessBug struct{ nodeBug }

var noDeletionWait = []edit{{"if monotonic.Since(leasesEnd) >= 0 {", "if true {"}}

var ownSettingsOnly = []edit{{"range p.settings {", "range p.settings[:1] {"}}

var nodeBugs = []nodeBug{
	{"nodes: retention acts on unconfirmed metadata", overlay{
		"internal/cluster/expiry/poll.go": {{"pl.Confirm(ctx)", "error(nil)"}},
		partitionDir + "retention.go":     {{"if sm.raft.Ready() && !sm.host.MetadataStale() {", "if sm.raft.Ready() {"}},
	}, "a record was deleted before it expired", 30},
	{"nodes: a node without a metadata lease acknowledges writes", overlay{
		"internal/cluster/node/replica_host.go": {{"h.multiNode && (!h.client.LeaseValid() ||", "false && (!h.client.LeaseValid() ||"}},
	}, "a write to a deleted topic was acknowledged", 30},
	{"nodes: a topic deletion does not wait for the other nodes", overlay{
		"internal/cluster/node/metadata_barrier.go": noDeletionWait,
	}, "a write to a deleted topic was acknowledged", 30},
	{"nodes: the metadata leader does not record the leases that it grants", overlay{
		"internal/cluster/metaclient/confirm.go": {{"c.grants.record(request)", "_ = request"}},
	}, "a write to a deleted topic was acknowledged", 30},
	// The barrier also keeps coordinators up to date while they have a lease, so it is removed too.
	{"nodes: offset requests use unconfirmed metadata", overlay{
		"internal/cluster/node/metadata_barrier.go": noDeletionWait,
		"internal/server/request/resolver.go":       {{"if c.Env.Node.Leased() {", "if true {"}},
	}, "OffsetFetch returned an offset of a deleted topic", 30},
	{"nodes: a retried config change is applied again", overlay{
		"internal/cluster/controller/statemachine.go": {{"if p.after == 0 {", "if true {"}},
	}, "the config history is not linearizable", 30},
	{"nodes: retention follows the leader's clock and settings", overlay{
		"internal/cluster/expiry/records.go": {
			{"voters := r.Poller.deciders(p, &topic.Partitions[l.id.Partition])", "voters := []int32{p.self}"},
		},
		"internal/cluster/expiry/poll.go": ownSettingsOnly,
	}, "a record was deleted before it expired", 30},
	{"nodes: retention of an unreplicated partition follows its node alone", overlay{
		"internal/cluster/expiry/poll.go": append([]edit{{"if len(voters) == 1 {", "if false {"}}, ownSettingsOnly...),
	}, "a record was deleted before it expired", 30},
	{"nodes: offsets expire by the coordinator's clock and settings", overlay{
		"internal/cluster/expiry/poll.go": append([]edit{{"p.now(pl.electorate(p))", "p.now([]int32{p.self})"}}, ownSettingsOnly...),
	}, "a committed offset is lost", 30},
}

var livenessBugs = []livenessBug{
	// Waiters that do not end hold too little to matter, so they also keep their frames.
	{nodeBug{"nodes: liveness: produce requests that timed out keep their memory", overlay{
		"internal/server/produce_writer.go": {{"call.end(w.c.server.Now())", "_ = call"}},
		"internal/server/produce.go": {
			{"p.frame.Release()", ""},
			{"p.frame = nil\n\tp.submission.Batch = nil\n\tp.submission.Transaction = nil", ""},
			{"p.acked.Store(true)", "if p.frame != nil { p.frame.Release() }\n\tp.acked.Store(true)"},
		},
	}, "a partition did not commit in time", 20}},
	{nodeBug{"nodes: liveness: a wait for a flusher counts as a hung disk", overlay{
		"internal/replication/raftgroup/health_resign.go": {
			{"slowerThan(h.disk.Blocked>>shift[DiskStall], f.report.delay())", "h.disk.Waited >= stallTicks"},
			{"quorum(faster) && ahead", "quorum(faster)"},
			{"h.resignations++", "h.resignations = 0"},
		},
	}, "leaders changed too often", 30}},
	{nodeBug{"nodes: liveness: a leader whose entries are lost keeps leading", overlay{
		"internal/replication/raftgroup/health_resign.go": {{"quorum(starved) && willing", "quorum(starved) && willing && false"}},
	}, "a partition did not commit in time", 30}},
	{nodeBug{"nodes: liveness: a follower ignores the low-water mark", overlay{
		"internal/replication/raftgroup/validate.go": {{"if !c.filterForFileTransfer(now, m) || !c.filterForSpace(now, m) ||",
			"if _, note := parseSpaceNote(m); !c.filterForFileTransfer(now, m) || note ||"}},
	}, "a full follower did not get its space back", 30}},
	{nodeBug{"nodes: liveness: a starting node accepts leadership", overlay{
		"internal/cluster/node/health.go": {{"raftgroup.NotReady.If(!n.ready.Load())", "raftgroup.NotReady.If(false)"}},
	}, "a partition did not commit in time", 20}},
}

func (b nodeBug) describe() (string, uint64) { return b.name, b.maxSeeds }
func (b nodeBug) overlay() overlay           { return b.edits }

func (b nodeBug) find(ctx context.Context, _ config, tmp string) (string, error) {
	return b.findWith(ctx, "^TestSeeds$", tmp)
}

func (b livenessBug) find(ctx context.Context, _ config, tmp string) (string, error) {
	return b.findWith(ctx, "^TestPartialSeeds$", tmp)
}

// findWith runs the seeds of a test sequentially. A seed that reports a different violation does
// not count.
func (b nodeBug) findWith(ctx context.Context, test, tmp string, flags ...string) (string, error) {
	binary, err := b.edits.build(ctx, nodeSim, tmp)
	if err != nil {
		return "", err
	}
	for seed := uint64(1); seed <= b.maxSeeds && ctx.Err() == nil; seed++ {
		arguments := []string{
			"-test.run", test, "-test.timeout", "5m", "-first-seed", fmt.Sprint(seed),
			"-seeds", "1", "-partial-seeds", "1", "-episodes", "3", "-all-features", "-nodes", "3",
		}
		text, err := exec.CommandContext(ctx, binary, append(arguments, flags...)...).CombinedOutput()
		switch failure := failureLine.FindString(string(text)); {
		case err == nil:
		case failure == "":
			return "", fmt.Errorf("seed %d failed without reporting a violation: %w\n%s", seed, err, text)
		case strings.Contains(failure, b.violation):
			return failure, nil
		}
	}
	return "", ctx.Err()
}
