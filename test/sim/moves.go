package main

import "context"

// moveBug is a replicaBug that only the seeds with moving replicas can detect, so the others are
// skipped.
type moveBug struct{ replicaBug }

func (b moveBug) find(ctx context.Context, cfg config, tmp string) (string, error) {
	return b.search(ctx, cfg, tmp, "-sim.moving")
}

const (
	localFile     = "internal/cluster/moverules/rules.go"
	placementFile = "internal/cluster/metadata/placement.go"
	movesFile     = "internal/cluster/metadata/moves.go"
	commitFile    = "internal/storage/raftlog/commit.go"
	patchFile     = "internal/storage/seglog/patch.go"
	reconcileFile = raftgroupDir + "membership_reconcile.go"
)

// moveBugs each remove one rule of membership changes or of repair.
var moveBugs = []replicaBug{
	{"moves: a disk opens replicas from before its admission", localFile, []edit{
		{"metadata.IncarnationOf(id) >= admitted", "true"},
	}, 200},
	{"moves: old metadata creates a deleted replica again", localFile, []edit{
		{"!live && id > recorded", "!live"},
	}, 200},
	{"moves: a replica that returns to a node gets its old ID", movesFile, []edit{
		{"ReplicaID(node, e.incarnation())", "ReplicaID(node, FirstIncarnation)"},
	}, 200},
	{"moves: a learner is promoted before it has caught up", raftgroupDir + "membership_plan.go", []edit{
		{"return p.fitness(id) >= current", "return true"},
	}, 200},
	{"moves: a replica gets a snapshot from after the log start", "internal/replication/catchup/sender.go", []edit{
		{"(now.Before(v.snapshotAfter) || s.withholdsSnapshot(now, v))", "now.Before(v.snapshotAfter)"},
		{"(s.withholdsSnapshot(now, v) || r.logStart > s.leader.LogStart())", "false"},
	}, 1000},
	{"moves: an only member commits before its flush", raftgroupDir + "fastpath_solo.go", []edit{
		{"durable := int(c.commit - c.applied)", "c.commit = c.lastIndex\ndurable := int(c.commit - c.applied)"},
	}, 200},
	{"moves: Raft does not learn of an only member's entries in flight", raftgroupDir + "fastpath_solo.go", []edit{
		{"err == nil && len(c.solo.entries) > 0", "false"},
	}, 1000},
	{"moves: a joint configuration needs no majority of its new voters", raftgroupDir + "membership_plan.go", []edit{
		{"majority(voters, p.isCurrent) && countVoters(voters, p.isCurrent) >= inSync", "inSync >= 0"},
	}, 1000},
	{"moves: a node holds two votes", raftgroupDir + "membership_plan.go", []edit{
		{"return sameNode(id, other) })", "return false })"},
	}, 1000},
	{"moves: files are deleted without a tombstone", localFile, []edit{
		{"return Keep", "return Delete"},
	}, 200},
	{"moves: a rebuild deletes the old files at once", localFile, []edit{
		{"return SetAside", "return Delete"},
	}, 200},
	{"moves: old metadata takes a new replica for tombstoned", placementFile, []edit{
		{"v.issued(IncarnationOf(replica)) && ", ""},
	}, 200},
	{"moves: a leader follows a target from an earlier term", reconcileFile, []edit{
		{" || c.term != term", ""},
	}, 1000},
	{"moves: a leader reports without proof that it still leads", reconcileFile, []edit{
		{"call.index, _ = c.Propose([]*pb.Entry{{}})", "m := c.members\nm.Index = c.applied\ncall.done(Reconciled{Proven: true, Membership: m}, nil)\nreturn"},
	}, 1000},
	{"moves: a report of an old revision is accepted", movesFile, []edit{
		{"r.Revision != p.Revision || ", ""},
	}, 1000},
	{"moves: a report gives tombstones to unwanted members", movesFile, []edit{
		{"p.Live = sorted(members, ", "p.Live = sorted("},
	}, 400},
	{"moves: only the leader that began a joint configuration leaves it", reconcileFile, []edit{
		{"if !c.members.Joint() || !c.Ready()", "if r.proposed == 0 || !c.members.Joint() || !c.Ready()"},
	}, 200},
	{"moves: the commit of a membership entry is not recorded", commitFile, []edit{
		{"if committed == 0 {", "if true {"},
	}, 1000},
	{"moves: a start does not take earlier membership entries as committed", commitFile, []edit{
		{"n > 1 {", "n < 0 {"},
	}, 1000},
	{"moves: a start ignores all membership entries", commitFile, []edit{
		{"return commit\n", "return l.snap.Index\n"},
	}, 400},
	{"moves: a new replica ignores a snapshot that omits it", raftgroupDir + "validate.go", []edit{
		{"c.includeSelf(m)", ""},
	}, 200},
	{"moves: snapshots keep the initial members", raftgroupDir + "snapshots.go", []edit{
		{"u.members", "snapshot.Members{Voters: u.members.Voters}"},
	}, 200},
	{"moves: learners count for min.insync.replicas", raftgroupDir + "followers.go", []edit{
		{"v != nil && v.staying", "v != nil"},
	}, 400},
	{"moves: an empty disk is always admitted", "internal/cluster/metadata/nodes.go", []edit{
		{"if !p.keepsMajority(gone) &&", "if len(gone) == 0 &&"},
	}, 200},
	{"moves: admission forgets the disks retired before", placementFile, []edit{
		{"return !slices.Contains(p.Lost, r) && !slices.Contains(gone, r.Node())", "return !slices.Contains(gone, r.Node())"},
	}, 600},
	{"moves: admission forgets an unreported move to fewer voters", placementFile, []edit{
		{"cmp.Or(p.Fewest, len(p.Voters))", "cmp.Or(len(p.Voters))"},
	}, 1000},
	{"moves: a replica is rebuilt although the others are no majority", movesFile, []edit{
		{"case !p.keepsMajority([]int32{node}):", "case false:"},
	}, 200},
	{"moves: a replica inherits its predecessor's recovery point", "internal/storage/raftlog/writer.go", []edit{
		{"w.flushers.recorder.finish(w.log.group)", ""},
	}, 600},
	{"moves: a patch needs no intact entry after it", patchFile, []edit{
		{"anchored || err != nil {", "anchored || err != nil || len(proven) > 0 {"},
	}, 1000},
}
