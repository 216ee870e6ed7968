package main

const (
	raftlogDir = "internal/storage/raftlog/"
	bufferFile = "internal/storage/seglog/buffer.go"
	walDir     = "internal/storage/wal/"
)

// acknowledgedOutOfOrder keeps the order within each Raft group, so only a crash can reveal it.
var acknowledgedOutOfOrder = []edit{
	{"fr.ended = true\n", "fr.ended = true\nif err == nil && a.frames[0] != fr {\n" +
		"for _, l := range fr.flushes { if l.writer.wal.logged[0] == l { l.respond(); l.responses = nil } }\n}\n"},
}

var walBugs = []replicaBug{
	{"wal: frames are not fsynced", walDir + "files.go", []edit{
		{"return vfs.WriteSynced(w.file, appendFrame(w.buf[:0], w.salt, slot, records), slot.Position)",
			"_, err := w.file.WriteAt(appendFrame(w.buf[:0], w.salt, slot, records), slot.Position)\nreturn err"},
	}, 100},
	{"wal: a file is reused before its checkpoint", walDir + "ring.go", []edit{
		{"if !r.isFree(file) {", "if !r.isFree(file) && (r.newest[file]+1 >= r.next.Sequence || file == r.erasing) {"},
	}, 100},
	{"wal: a file is erased before its checkpoint", walDir + "ring.go", []edit{
		{"slices.IndexFunc(r.unerased, r.isFree)", "slices.IndexFunc(r.unerased, func(file int) bool { return file != r.next.File })"},
	}, 100},
	{"wal: replay does not sync the segments", "internal/storage/seglog/copies.go", []edit{
		{"err = (&segment{file: file}).sync()", ""},
	}, 100},
	{"wal: frames follow one that found the disk full", raftlogDir + "wal_frame.go", []edit{
		{"a.resumeAt = a.ring.Next()", ""},
	}, 200},
	{"wal: a frame is acknowledged before an earlier one is durable", raftlogDir + "wal_frame.go", acknowledgedOutOfOrder, 400},
	{"wal: a frame hides that it overlaps", walDir + "frame.go", []edit{
		{"if slot.Overlap > 0 {", "if false {"},
	}, 400},
}

// storageBugs need named tests: in the replica simulation the other replicas can hide the loss, and
// few crashes hit the right moment.
var storageBugs = []testedBug{
	{"wal: a truncation voids no records", raftlogDir + "flush.go", []edit{
		{"err := w.syncAndVoidWALRecords()", "err := w.leaveWAL()"},
	}, "TestWALSurvivesEveryCrash"},
	{"wal: records are voided before the segment's sync", raftlogDir + "wal_checkpoint.go", []edit{
		{"err := w.leaveWAL()", "var err error\n\tw.releaseWAL()"},
	}, "TestTruncationVoidsWALRecords"},
	{"wal: a closed writer voids no records", raftlogDir + "writer.go", []edit{
		{"w.voidWALRecords()", ""},
	}, "TestClosedWriterVoidsWALRecords"},
	{"wal: a flush is acknowledged before its frame is durable", raftlogDir + "wal_frame.go", []edit{
		{"err := fr.writer.Write(", "for _, l := range fr.flushes { l.respond(); l.responses = nil }\nerr := fr.writer.Write("},
	}, "TestWALSurvivesEveryCrash"},
	{"wal: a power cut follows an acknowledgment out of order", raftlogDir + "wal_frame.go", acknowledgedOutOfOrder, "TestWALSurvivesEveryCrash"},
	{"wal: a frame is acknowledged after an earlier one has failed", raftlogDir + "wal_frame.go", []edit{
		{"if later.err == nil || !full {", "if later == fr {"},
	}, "TestOverlappingFramesInEveryOrder"},
	{"wal: replay goes on after an interrupted frame", walDir + "read.go", []edit{
		{"c.frames = c.frames[:whole]", ""},
	}, raftlogDir + "TestOverlappingFramesInEveryOrder"},
	{"wal: a flush joins behind a stranded one", raftlogDir + "wal_flush.go", []edit{
		{"u.syncDue || u.stranded() || w.closing", "u.syncDue || w.closing"},
	}, "TestFlushCannotJoinBehindStrandedOne"},
	{"wal: a message without entries is acknowledged before an earlier frame", raftlogDir + "writer.go", []edit{
		{"w.pending = coalesce(w.pending, m)", "if m != nil && !changesLog(m) && w.state == writerLogged {\n" +
			"w.sink.Flushed(m.GetResponses(), nil)\nreturn\n}\nw.pending = coalesce(w.pending, m)"},
	}, "TestLaterFlushWaitsForFrame"},
	{"wal: replay does not raise the recovery points", raftlogDir + "wal_replay.go", []edit{
		{"r.state.EndWAL(r.ends)", "r.state.EndWAL(nil)"},
	}, "TestReplayedAndCheckpointedEntriesAreNeverTruncated"},
	{"wal: a checkpoint does not wait for the segments", raftlogDir + "wal_checkpoint.go", []edit{
		{"a.ring.Layout().Start, a.oldest()", "a.ring.Layout().Start, a.ring.Next()"},
	}, "TestWALSurvivesEveryCrash"},
	{"wal: a checkpoint does not raise the recovery points", raftlogDir + "wal_checkpoint.go", []edit{
		{"err = f.recorder.write()", ""},
	}, "TestReplayedAndCheckpointedEntriesAreNeverTruncated"},
	{"wal: replay ignores the replica ID", raftlogDir + "wal_replay.go", []edit{
		{"group.Replica != record.Replica", "false"},
	}, "TestNewReplicaIgnoresWALRecordsOfOld"},
	{"wal: a failed segment sync releases the WAL", raftlogDir + "wal_checkpoint.go", []edit{
		{"w.flushers.state.FailAndKeepWAL(w.log.group, err)", "w.releaseWAL()"},
		{"w.flushers.failWAL()", ""},
	}, "TestFailedCheckpointSyncKeepsWAL"},
	{"wal: a parked writer keeps its records", raftlogDir + "flusher.go", []edit{
		{"cmp.Or(w.leaveWAL(), err)", "cmp.Or(err)"},
	}, "TestParkedAndClosedWritersDoNotBlockCheckpoint"},
	{"wal: a layout that hit a full disk is forgotten", raftlogDir + "wal_checkpoint.go", []edit{
		{"a.unrecorded = layout", ""},
	}, "TestLayoutIsRepeatedAfterFullDisk"},
	{"wal: a segment's sync omits its buffer", bufferFile, []edit{
		{"SyncData() error {\n\tif err := f.release(true); err != nil {", "SyncData() error {\n\tif err := error(nil); err != nil {"},
	}, raftlogDir + "TestWALSurvivesEveryCrash"},
	{"wal: a buffer has no reserved space", bufferFile, []edit{
		{"f.reserve(end, limit) != nil", "false"},
	}, raftlogDir + "TestWALResumesAfterFullDisk"},
	{"wal: a buffered append overtakes its vote", raftlogDir + "wal_buffer.go", []edit{
		{"if votes || ", "if votes && false || "},
	}, "TestBufferedAppendNeedsOnlyItsFrame"},
}
