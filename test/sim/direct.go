package main

const directFile = "internal/storage/seglog/direct_file.go"

var directBugs = []replicaBug{
	{"direct: a write clears the start of its first block", directFile, []edit{
		{"copy(head, f.partial)", "clear(head)"},
	}, 100},
	{"direct: a write ignores a cached one before it", directFile, []edit{
		{"if off == f.end {", "if len(f.partial) > 0 {"},
	}, 100},
	{"direct: an unsynced write replaces the sync", directFile, []edit{
		{"f.durable = durability == vfs.Synced", "f.durable = true"},
	}, 100},
}

// testedDirectBugs need named tests, because recovery or another replica hides them.
var testedDirectBugs = []testedBug{
	{"direct: a write changes synced bytes for a moment", directFile, []edit{
		{"if err := f.writeBlocks(", "_, _ = f.WriteAt(make([]byte, len(head)), blockStart(off))\nif err := f.writeBlocks("},
	}, "TestTornDirectWriteKeepsSyncedEntries"},
	{"direct: stale bytes fill the last block", directFile, []edit{
		{"clear(staging[filled:])", ""},
	}, "TestDirectFileHoldsAppendsAndZeros"},
	{"direct: truncated bytes are written again", directFile, []edit{
		{"f.noteChange()\n\tf.reserved, f.extended = 0, 0\n\tf.partial = nil", "f.durable, f.reserved, f.extended = false, 0, 0"},
	}, "TestDirectWriteForgetsTruncatedBytes"},
	{"direct: a synced write passes for the sync of earlier writes", directFile, []edit{
		{"syncFollows && f.durable &&", "syncFollows &&"},
	}, "TestSyncIsSkippedOnlyAfterSyncedWrite"},
	{"direct: a synced write passes for the sync of the size", directFile, []edit{
		{"f.durable = false\n\tif f.Allocate(", "if f.Allocate("},
	}, "TestSyncIsSkippedOnlyAfterSyncedWrite"},
	{"direct: a write has no reserved space", directFile, []edit{
		{"err := f.Reserve(from, to-from)", "var err error"},
	}, "TestWriteFallsBackToPageCache"},
	{"direct: a failed write may be retried", directFile, []edit{
		{"%w: %w\", vfs.ErrSync, err)", "%w\", err)"},
	}, "TestFailedDirectWriteIsPermanent"},
	{"direct: a roll makes a scrub find corruption", "internal/storage/seglog/scan.go", []edit{
		{"case int64(read) < needed:", "case true:"},
	}, "TestRollDuringScrubIsNoCorruption"},
	{"direct: a write races with a patch", "internal/storage/seglog/direct.go", []edit{
		{" || l.corrupt.Load()", ""},
	}, "TestWriteFallsBackToPageCache"},
	{"direct: a zeroed entry passes for the end of the log", "internal/storage/seglog/verify.go", []edit{
		{"case known && next <= point.Index:", "case known && next <= point.Index && r.bad == nil:\nreturn nil\n" +
			"case known && next <= point.Index:"},
	}, "TestZeroedEntryIsNoEndOfDirectLog"},
}
