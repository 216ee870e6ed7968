package main

const (
	forceFile    = raftlogDir + "force.go"
	recoveryFile = "internal/cluster/metadata/recovery.go"
	nodeDir      = "internal/cluster/node/"
)

// recoveryBugs each remove one rule that the simulation does not reach: of patching from diverged
// logs, of `cluster recover` and of `cluster finalize`.
var recoveryBugs = []testedBug{
	{"recovery: a patch need not fill its gap exactly", patchFile, []edit{
		{"s.placed && s.next() == c.logPosition", "s.placed"},
	}, "TestPatchNeedsAnAnchor"},
	{"recovery: a corrupt tail is patched", patchFile, []edit{
		{"return nil, errNoAnchor", "return proven, nil"},
	}, "TestPatchNeedsAnAnchor"},
	{"recovery: a lender may truncate during the proof", patchFile, []edit{
		{"len(proven) == 0 || e.next.term == at.term || previous == at.term", "true"},
	}, "TestPatchNeedsAnAnchor"},
	{"recovery: a lender may truncate after the proof", patchFile, []edit{
		{"e.fingerprint() == proven[at.index-first]", "first > 0"},
	}, "TestPatchNoticesTruncations"},
	{"recovery: a patch overwrites a truncated log", patchFile, []edit{
		{"case !l.has(s):", "case false:"},
	}, "TestPatchNoticesTruncations"},
	{"recovery: a forced log's term does not jump", forceFile, []edit{
		{"+ForcedTermJump)", "+1)"},
	}, "TestForceSurvivesEveryCrash"},
	{"recovery: a forced log marks no producer", forceFile, []edit{
		{"if l.group != 0 {", "if false {"},
	}, "TestForceSurvivesEveryCrash"},
	{"recovery: a forced log is not committed", forceFile, []edit{
		{"cfg.State.FinishForce(", "cfg.State.FinishDiscard("}, // the same write without the commit
	}, "TestForceSurvivesEveryCrash"},
	{"recovery: forced metadata issues producer IDs again", recoveryFile, []edit{
		{"e.nextBlock += counterJump", ""},
	}, "TestResetSkipsWhatLostEntriesMayHaveIssued"},
	{"recovery: forced metadata issues replica IDs again", recoveryFile, []edit{
		{"e.nextIncarnation += counterJump", ""},
	}, "TestResetSkipsWhatLostEntriesMayHaveIssued"},
	{"recovery: forced metadata issues Raft group IDs again", recoveryFile, []edit{
		{"s.nextGroup += counterJump", ""},
	}, "TestResetSkipsWhatLostEntriesMayHaveIssued"},
	{"recovery: a plan of an old revision is accepted", recoveryFile, []edit{
		{"p.Revision != s.Revision || ", ""},
	}, "TestForceNeedsCurrentRevision"},
	{"recovery: the oldest survivor goes on", "internal/cluster/admin/recover_decide.go", []edit{
		{"slices.MaxFunc(replicas,", "slices.MinFunc(replicas,"},
	}, "TestRecoverChoosesNewestSurvivor"},
	{"recovery: an offline survivor is ignored", "internal/cluster/admin/recover_decide.go", []edit{
		{"case offline >= 0:", "case offline >= len(replicas):"},
	}, "TestRecoverLeavesOfflineSurvivorAlone"},
	{"recovery: a node with newer metadata rejoins", "internal/cluster/moves/rejoin.go", []edit{
		{"return newer", "return false"},
	}, "internal/cluster/admin/TestRecoveredMetadataAdmitsOnlyOlderSurvivors"},
	{"recovery: a node that finalize skipped takes entries", nodeDir + "finalize.go", []edit{
		{"return n.cluster.transport.PeerRequiresMore(node)", "return false"},
	}, "TestSkippedNodeTakesNoEntriesUntilFinalized"},
	{"recovery: finalize skips a connected node", nodeDir + "finalize.go", []edit{
		{"if len(skipped) == 0 {", "if true {"},
	}, "TestFinalizeSkipsNoNodeThatIsConnectedToAPeer"},
	{"recovery: the version is committed before all nodes are finalized", nodeDir + "finalize.go", []edit{
		{"for _, node := range ready {", "for _, node := range ready[:0] {"},
	}, "TestInterruptedFinalizeIsRepeated"},
}
