package main

import "context"

// outageBug is a drillBug that an episode on limited disks reveals.
type outageBug struct{ drillBug }

const (
	copyGate   = "internal/cluster/copyspace/gate.go"
	diskFilled = "the cluster took a node to its low-water mark"
)

// unheldCopies lets a new replica copy down to the low-water mark.
var unheldCopies = []edit{{"HoldsNewReplica(group raftid.Group) bool {", "HoldsNewReplica(group raftid.Group) bool {\nreturn false"}}

// outageBugs each let a repair or one bad node stop what a healthy majority could serve.
var outageBugs = []drillBug{
	{"dead node with full disks", "plain", nodeBug{"nodes: outage: an evacuation ignores disk space", overlay{
		copyGate:                             unheldCopies,
		"internal/cluster/moveplan/space.go": {{"urgent urgency) bool {", "urgent urgency) bool {\nreturn true"}},
	}, diskFilled, 10}},
	{"disk shrinks during a copy", "plain", nodeBug{"nodes: outage: only the plan checks that a copy fits", overlay{
		copyGate: unheldCopies,
	}, diskFilled, 10}},
	{"rebuild on a disk over half full", "plain", nodeBug{"nodes: outage: a rebuild keeps old files that leave it no room", overlay{
		"internal/cluster/moves/retirer.go": {{"&& r.mayDropEarly(", "&& false && r.mayDropEarly("}},
	}, "the operator is at a dead end", 10}},
	{"coordinator below its low-water mark", "plain", nodeBug{"nodes: outage: a transaction coordinator with a full disk keeps leading", overlay{
		nodeDir + "topic_offsets.go": {{"raftgroup.DiskLow.If(ok && ", "raftgroup.DiskLow.If(false && ok && "}},
	}, "a transaction did not commit in time", 10}},
	{"coordinator restarts", "plain", nodeBug{"nodes: outage: a new leader delays all records of a share group", overlay{
		shareQueueDir + "pool.go": {{"fillPool(now time.Time) {",
			"fillPool(now time.Time) {\nif q.group != nil && q.group.Next > 0 { q.turns.pausedUntil = now.Add(time.Minute) }"}},
	}, "a share group could not get and accept a record in time", 10}},
}

func (b outageBug) find(ctx context.Context, _ config, tmp string) (string, error) {
	return b.findWith(ctx, b.subtestOf("TestOutageEpisodes"), tmp)
}
