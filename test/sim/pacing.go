package main

import "context"

const (
	freerFile = "internal/storage/pacing/freer.go"
	pacerFile = "internal/storage/pacing/pacer.go"
	taskFile  = "internal/storage/pacing/task.go"

	spaceKept = "the space of a removed file is not freed"
	// restWhileSlow makes the Task t rest for as long as any sync is slow.
	restWhileSlow = "for t.ctx.Err() == nil && t.pacer.takeRest(t.pacer.cfg.Now(), restMax) > 0 { <-t.pacer.cfg.After(restMax) }\n"
)

// freeingBugs each remove one rule of freeing a file in steps.
var freeingBugs = []replicaBug{
	{"pacing: a file is shortened before its removal is durable", freerFile, []edit{{"f.FS.SyncDir(filepath.Dir(name))", "func(string) error { return nil }(filepath.Dir(name))"}}, 20},
	{"pacing: a file is shortened under its reader", freerFile, []edit{{"!file.IsOrphan()", "false"}}, 20},
	{"pacing: files are freed in steps on a full disk", freerFile, []edit{{"f.cfg.Pacer.nearlyFull()", "false"}}, 50},
	{"pacing: the job ends with its first file", freerFile, []edit{{"if len(f.queue) == 0 {", "if !more {"}}, 20},
	{"pacing: the last step leaves the file open", freerFile, []edit{{"if !more {\n\t\t_ = file.Close()", "if !more {"}}, 20},
}

var testedPacingBugs = []testedBug{
	{"pacing: work rests on a full disk", pacerFile, []edit{
		{"if p.nearlyFull() {", "if false {"},
	}, "TestTaskRestsOnlyWhileSyncsAreSlowerThanUsual"},
	{"pacing: a removal syncs the wrong directory", freerFile, []edit{
		{"filepath.Dir(name)", "filepath.Dir(filepath.Dir(name))"},
	}, raftlogDir + "TestDeletionInStepsSurvivesEveryCrash"},
	{"pacing: a removal swallows a failed directory sync", freerFile, []edit{
		{"return f.syncFailure(err)", "return nil"},
	}, raftlogDir + "TestDeletionInStepsReportsEveryFailedDirectorySync"},
	{"pacing: a file is shortened after a failed directory sync", freerFile, []edit{
		{"_ = file.Close()\n\t\treturn f.syncFailure(err)", "f.enqueue(file)\n\t\treturn f.syncFailure(err)"},
	}, raftlogDir + "TestDeletionInStepsReportsEveryFailedDirectorySync"},
}

// pacingBug is a nodeBug that a test of slow or nearly full disks reveals.
type pacingBug struct {
	test string
	nodeBug
}

var pacingBugs = []pacingBug{
	{"TestBackgroundWorkFinishesOnSlowDisks", nodeBug{"nodes: pacing: a task rests without limit", overlay{
		taskFile: {{"t.resumedAt = t.pacer.cfg.Now()", restWhileSlow + "t.resumedAt = t.pacer.cfg.Now()"}},
	}, spaceKept, 3}},
	{"TestBackgroundWorkFinishesOnSlowDisks", nodeBug{"nodes: pacing: a task with a rate rests without limit", overlay{
		taskFile: {{"rate int64) error {", "rate int64) error {\n" + restWhileSlow}},
	}, "background work did not finish", 3}},
	{"TestNearlyFullDiskFreesAtOnce", nodeBug{"nodes: pacing: only a full disk is freed at once", overlay{
		nodeDir + "space.go": {{"n.space.Within(n.space.Margin())", "n.space.Full()"}},
	}, spaceKept, 3}},
	{"TestSeeds", nodeBug{"nodes: pacing: a node stops before its files are freed", overlay{
		nodeDir + "node.go": {{"n.dir.Freer.Wait()", ""}},
	}, spaceKept, 20}},
}

func (b pacingBug) find(ctx context.Context, _ config, tmp string) (string, error) {
	return b.findWith(ctx, "^"+b.test+"$", tmp)
}
