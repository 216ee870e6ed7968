package main

const flushMessagesFile = raftlogDir + "flush_messages.go"

// droppedFlush marks a flush as unpacked even if it has no messages, and keeps that mark when a turn
// gives it some. It also removes the product's own check, so that the tests must notice the effect.
var droppedFlush = []edit{
	{"if w.unpacked == len(w.flushing) {", "if w.unpacked > 0 {"},
	{"w.unpacked = len(w.flushing)", "w.unpacked = 1"},
	{"w.flushing = append(", "if !slices.Contains(w.flushers.turns.waiting, w) { w.unpacked = 0 }\nw.flushing = append("},
	{"var entries, responses int", "if true { return }\nvar entries, responses int"},
}

var flushBugs = []replicaBug{
	{"flush: a parked flush drops the messages of its turn", flushMessagesFile, droppedFlush, 200},
}

var testedFlushBugs = []testedBug{
	{"flush: a dropped flush is acknowledged", flushMessagesFile, droppedFlush, "TestEveryWriteMeetsEveryFault"},
	{"flush: a parked flush takes more messages", flushMessagesFile, []edit{
		{"if len(w.flushing) > 0 {", "if false {"},
		{"if w.unpacked == len(w.flushing) {", "if w.unpacked > 0 {"},
		{"var entries, responses int", "if true { return }\nvar entries, responses int"},
	}, "TestEveryWriteMeetsEveryFault"},
	{"flush: a stranded flush is acknowledged without a sync", raftlogDir + "flush.go", []edit{
		{"case appends || len(w.wal.logged) > 0:", "case appends:"},
		{"case w.wal.bypass:", "case w.wal.bypass && len(w.wal.logged) == 0:"},
	}, "TestEveryWriteMeetsEveryFault"},
	{"flush: a commit that found the disk full counts as recorded", commitFile, []edit{
		{"if err == nil {\n\t\tr.unrecorded = ", "if true {\n\t\tr.unrecorded = "},
	}, "TestEveryWriteMeetsEveryFault"},
}
