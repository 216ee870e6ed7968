package main

import "context"

const (
	keyrulesDir  = "internal/replication/keyrules/"
	keydedupDir  = "internal/replication/keydedup/"
	keyStateFile = keydedupDir + "state.go"
	keyLeadFile  = keydedupDir + "decide.go"
)

// keyBug is a replicaBug that only the seeds with idempotency keys can detect.
type keyBug struct{ replicaBug }

func (b keyBug) find(ctx context.Context, cfg config, tmp string) (string, error) {
	return b.search(ctx, cfg, tmp, "-sim.keys")
}

var keyBugs = []replicaBug{
	{"keys: the leader ignores the keys of its unapplied batches", keyLeadFile, []edit{
		{"k.head[fp]; ok", "k.head[fp]; ok && false"},
	}, 50},
	{"keys: a conflict is rejected before its copy is written", keydedupDir + "conflicts.go", []edit{
		{"k.asker.checkConflictsWritten(now, q, v)", "stepContinue"},
	}, 200},
	{"keys: the keys of a lost proposal suppress its retry", keyStateFile, []edit{
		{"k.head = nil", ""},
	}, 200},
	{"keys: a snapshot is written before its keys", keyStateFile, []edit{
		{"if k.Applied().Held() > 0 {", "if false {"},
	}, 50},
	{"keys: a retry of a batch of duplicates does not wait for its entry", partitionDir + "acks.go", []edit{
		{"sm.flight.findDropped(id)", "nil, false"},
		{"invariant.Check(d.Base < sm.highWatermark,", "invariant.Check(true,"},
	}, 200},
	{"keys: a batch with reused sequences is taken for a retry", keyrulesDir + "compare.go", []edit{
		{"case !o.hasRetry(sent):", "case false:"},
	}, 50},
	{"keys: the digest of a batch of duplicates is not compared", keyrulesDir + "digest.go", []edit{
		{"case keys.Digest(kind) == original:", "case true:"},
	}, 50},
	{"keys: a changed retry is taken for another batch", keyrulesDir + "compare.go", []edit{
		{"return ChangedHeaders", "return OtherRecords"},
	}, 50},
	{"keys: new rows have a CRC", keyrulesDir + "scheme.go", []edit{
		{"k.Checksum = h.payloads.sum(r.Key, r.Value)", ""},
	}, 200},
	{"keys: a leader with older metadata undoes the settings", keyrulesDir + "state.go", []edit{
		{" || revision < c.Revision", ""},
	}, 200},
	{"keys: learning ends an hour of log time too early", keyrulesDir + "learn.go", []edit{
		{"return logTime - minute - ", "return logTime + 60*minute - "},
	}, 200},
	{"keys: learning leaves out the first record of each step", keyrulesDir + "learn.go", []edit{
		{"r.Offset < first ||", "r.Offset <= first ||"},
	}, 200},
	{"keys: a batch of duplicates reports the offsets behind its first original", keyrulesDir + "decide.go", []edit{
		{"v.Response = NoOffset", "_ = NoOffset"},
	}, 50},
}
