package main

import "context"

const (
	compactionFile = partitionDir + "compaction.go"
	rulesFile      = partitionDir + "compactionrules.go"
)

// compactionBug is a replicaBug that only the seeds with log compaction can detect.
type compactionBug struct{ replicaBug }

func (b compactionBug) find(ctx context.Context, cfg config, tmp string) (string, error) {
	return b.search(ctx, cfg, tmp, "-sim.compacted")
}

var compactionBugs = []replicaBug{
	{"compaction: there is no mark, and the floor follows the leader's clean point", rulesFile, []edit{
		{"d.next.Mark, d.next.Target, d.newMark = mark, max(d.next.Target, mark), true",
			"d.next.Floor, d.next.Mark, d.next.Target = mark, mark, max(d.next.Target, mark)"},
	}, 200},
	{"compaction: a replica that has not cleaned serves below the mark", compactionFile, []edit{
		{"sm.compaction.Mark > 0 && sm.cleaned() < sm.compaction.Mark", "false"},
	}, 300},
	{"compaction: a follower that has not cleaned serves below the mark", compactionFile, []edit{
		{"sm.compaction.Mark > 0 && sm.cleaned()", "sm.raft.TermStart() > 0 && sm.cleaned()"},
	}, 300},
	{"compaction: a replica drops the tombstones below the mark", partitionDir + "clean.go", []edit{
		{"Floor: status.Compaction.Floor}", "Floor: status.Compaction.Mark}"},
	}, 100},
	{"compaction: a new leader lowers the mark below the floor", rulesFile, []edit{
		{"= max(min(c.Mark, cleaned), c.Floor)", "= min(c.Mark, cleaned)"},
	}, 300},
	{"compaction: a snapshot install loses the floor", partitionDir + "statemachine.go", []edit{
		{"sm.installs.Add(1)", "sm.installs.Add(1)\nsm.compaction = sections.Compaction{}"},
	}, 300},
	{"compaction: a restart takes the log start offset from the segments", partitionDir + "statemachine.go", []edit{
		{"cfg.Log.FirstOffset()", "segments.FirstOffset()"},
	}, 100},
	{"compaction: a full follower deletes by the leader's clean point", raftgroupDir + "space_leader.go", []edit{
		{"spaceNote{logStart: c.sm.LogStart(),", "spaceNote{logStart: max(c.sm.LogStart(), c.log.Prefix().Manifest().CleanPoint),"},
	}, 300},
}
