package main

// rareBugs need a coincidence that few seeds have, and any change to the simulation changes which
// seeds those are. A named test arranges it instead.
var rareBugs = []testedBug{
	{"a stale leader rejects a batch with a fatal error", partitionDir + "rejection.go", []edit{
		{"sm.raft.ReadIndex(", "v.confirmed = true\n\tsm.raft.ReadIndex("},
	}, "TestPartitionedLeaderReturnsNoFatalError"},
	{"transactions: a deposed leader acknowledges reused sequences", partitionDir + "produce.go", []edit{
		{"if s.Header.Transactional() {", "if false {"},
	}, "TestDeposedLeaderAcknowledgesNoReusedSequences"},
	{"sleep: a new leader drops its probes", sleepFile, []edit{
		{"id == m.GetTo() && p.State == tracker.StateReplicate &&", "id == m.GetTo() &&"},
	}, "TestIdleNewLeaderProbesUnreachableFollower"},
	{"keys: a batch is not decided again after an eviction", keyLeadFile, []edit{
		{"case !evicted:", "case !evicted || true:"},
	}, partitionDir + "TestFloodOfNewKeysEvictsOnlyOldOnes"},
	{"keys: a key expires by the time of the clock entry before it", keyrulesDir + "spans.go", []edit{
		{"logTime-sp.clock-minute", "logTime-sp.clock"},
	}, "TestExpiryAndEvictionAgainstExactTimes"},
	{"topic keys: a change of the settings keeps the intents", keyLeadFile, []edit{
		{"k.replaceAsker()", ""},
	}, partitionDir + "TestRoundEndsWithTheSettingsAndTheLeadership"},
	{"an idle partition does not save its log time", partitionDir + "producers.go", []edit{
		{"sm.saveLogTime(now)", ""},
	}, "TestIdleProducerExpiresAcrossRestarts"},
	{"retention ignores the settings of a node that is down", "internal/cluster/expiry/poll.go", []edit{
		{"vote.Static = settings.NotedExpiry(p.view.Settings(node))", "continue"},
	}, "TestNodeThatIsDownStillObjectsToDeletion"},
	{"mirror: retention applies before the promotion", nodeDir + "settings.go", []edit{
		{"if t.IsMirror() {", "if false {"},
	}, "internal/cluster/expiry/TestMirrorHasNoRetention"},
	{"takeover: a promoted topic remembers too late a checkpoint", "internal/mirror/promote.go", []edit{
		{"report.checkpoints[t.name])", "max(report.checkpoints[t.name], p.cfg.Now().UnixMilli()))"},
	}, "TestForcedPromotionRemembersTheLastCheckpoint"},
}
