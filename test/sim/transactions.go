package main

import "context"

const (
	txnJoinFile   = partitionDir + "txnjoin.go"
	txnMarkerFile = partitionDir + "txnmarker.go"
	txnRulesDir   = "internal/transaction/txnrules/"
	txnStateDir   = "internal/replication/txnstate/"
)

// transactionBug is a replicaBug that only the seeds with transactions can detect: one in seven.
type transactionBug struct{ replicaBug }

func (b transactionBug) find(ctx context.Context, cfg config, tmp string) (string, error) {
	return b.search(ctx, cfg, tmp, "-sim.transactions")
}

// transactionBugs are in the order of the invariants in docs/design/transactions.md.
var transactionBugs = []replicaBug{
	// 1: markers follow a committed decision.
	{"transactions: a marker is sent before its decision is committed", txnRulesDir + "end.go", []edit{
		{"m.change(now, e)\n\t\tr.wrote = true\n\t\treturn", "r.wrote = true\n\t\treturn"},
	}, 50},
	{"transactions: a marker ignores the number", txnMarkerFile, []edit{
		{"!ok || open.Number != m.Number", "!ok"},
	}, 200},
	{"transactions: EndTxn is accepted on any connection", txnRulesDir + "connections.go", []edit{
		{"(e, c, located); err != nil {", "(e, c, located); false {"},
	}, 300},
	{"transactions: a timeout does not fence the producer", txnRulesDir + "end.go", []edit{
		{"e.previous = e.pair\n\te.pair.Epoch++", ""},
	}, 200},
	// 2: the coordinator knows every open transaction.
	{"transactions: a marker that arrives during a join is ignored", txnJoinFile, []edit{
		{"case slices.Contains(j.ended, ref.Number):", "case false:"},
	}, 200},
	{"transactions: a marker succeeds without a confirmed leader", txnMarkerFile, []edit{
		{"sm.rejectFatal(s, Ack{})", "sm.reject(s, Ack{})"},
	}, 200},
	{"transactions: a decision does not wait for the last markers", txnRulesDir + "end.go", []edit{
		{"case e.lacksMarkers() || req.Commit", "case req.Commit"},
	}, 200},
	// 3: transactions of one ID do not overlap.
	{"transactions: a join does not wait for the last markers", txnRulesDir + "add.go", []edit{
		{"if e.lacksMarkers() {", "if false {"},
	}, 200},
	// 4: read_committed consumers get exactly the committed records.
	{"transactions: the aborted list misses the frames", txnStateDir + "index.go", []edit{
		{"if span.First < to {", "if false {"},
	}, 100},
	{"transactions: a commit marker is applied without its record", "internal/storage/raftlog/entry.go", []edit{
		{"h.Control()", "h.Control() && false"},
	}, 50},
	{"transactions: the sequences of an ended transaction are acknowledged", partitionDir + "produce.go", []edit{
		{"!sm.txns.pending.Includes(id)", "false"},
	}, 300},
	{"transactions: the compaction target passes the last stable offset", partitionDir + "compaction.go", []edit{
		{"sm.lastStable(),", "sm.highWatermark,"},
	}, 200},
	// 5: the state is a function of the log.
	{"transactions: a snapshot has no transaction state", partitionDir + "statemachine.go", []edit{
		{"Transactions: sm.txns.applied,", ""},
	}, 50},
	{"transactions: a producer with an open transaction expires", partitionDir + "producers.go", []edit{
		{"return open\n", "return open && false\n"},
	}, 700},
	// 6: every transaction ends.
	{"transactions: a new coordinator does not continue the timeouts", txnRulesDir + "log.go", []edit{
		{"m.schedule(e)", ""},
	}, 200},
	// 7: partitions without transactions are as before.
	{"transactions: a partition without transactions stores their state", txnStateDir + "encode.go", []edit{
		{"if len(s.open)+len(frames)+len(recent) == 0 {", "if false {"},
		{"len(data) <= countsBytes", "len(data) < countsBytes"},
	}, 50},
}
