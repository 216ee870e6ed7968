package main

// rareBugs need a coincidence that few seeds have, and any change to the simulation changes which
// seeds those are. A named test arranges it instead.
var rareBugs = []testedBug{
	{"votes are not persisted", "internal/storage/raftlog/writer.go", []edit{
		{"SetVote(w.log.group, term, vote)", "SetVote(w.log.group, term, vote*0)"},
	}, "TestFlushRecordsNewestVoteOnce"},
	{"a stale leader rejects a batch with a fatal error", partitionDir + "rejection.go", []edit{
		{"p.ReadIndexWhile(", "v.confirmed = true\n\tp.ReadIndexWhile("},
	}, "TestPartitionedLeaderReturnsNoFatalError"},
	{"a segment that truncation makes active again is not rolled", raftgroupDir + "core.go", []edit{
		{"c.rolling = 0", ""},
	}, partitionDir + "TestSegmentRollsAgainAfterTruncation"},
	{"sleep: a new leader drops its probes", sleepFile, []edit{
		{"id == m.GetTo() && p.State == tracker.StateReplicate &&", "id == m.GetTo() &&"},
	}, partitionDir + "TestIdleNewLeaderProbesUnreachableFollower"},
	{"moves: a joint configuration needs no majority of its new voters", raftgroupDir + "plan.go", []edit{
		{"majority(voters, p.isCurrent) && countVoters(voters, p.isCurrent) >= inSync", "inSync >= 0"},
	}, "TestPlannerChoosesNextStep"},
	{"keys: a leader with older metadata undoes the settings", keyrulesDir + "state.go", []edit{
		{" || revision < c.Revision", ""},
	}, partitionDir + "TestLeaderWithOlderMetadataKeepsTheKeySettings"},
}
