package main

const (
	cleanerDir   = "internal/storage/cleaner/"
	cleanerModel = "TestRandomHistoriesMatchTheModel"
)

var cleanerBugs = []testedBug{
	{"cleaner: an expired tombstone goes although it is the newest record", cleanerDir + "pass.go", []edit{
		{" && tombstone != newest", ""},
	}, cleanerModel},
	{"cleaner: a tombstone at the floor goes", cleanerDir + "pass.go", []edit{
		{"tombstone < floor", "tombstone <= floor"},
	}, cleanerModel},
	{"cleaner: an empty value is a tombstone", cleanerDir + "pass.go", []edit{
		{"r.Value == nil && isExpired", "len(r.Value) == 0 && isExpired"},
	}, cleanerModel},
	{"cleaner: an empty key is no key", cleanerDir + "pass.go", []edit{
		{"case r.Key == nil:", "case len(r.Key) == 0:"},
	}, cleanerModel},
	{"cleaner: a batch that does not parse supersedes records", cleanerDir + "pass.go", []edit{
		{"Parse(b, h)\n\t\tif err != nil {", "Parse(b, h)\n\t\tif p.unmapped = p.from; err != nil && plain == nil {"},
	}, cleanerModel},
	{"cleaner: records without a key are skipped", cleanerDir + "pass.go", []edit{
		{"p.unmapped = min(p.unmapped, r.Offset)", ""},
	}, cleanerModel},
	{"cleaner: an aborted batch stays", cleanerDir + "pass.go", []edit{
		{"if aborted(h) {", "if aborted(h) && h.NextOffset() < p.Target {"},
	}, cleanerModel},
	{"cleaner: a marker supersedes a record with its key", cleanerDir + "pass.go", []edit{
		{"b == nil || h.Control()", "b == nil"},
	}, cleanerModel},
	{"cleaner: a marker that was the last batch stays", cleanerDir + "rewrite.go", []edit{
		{"f.Next < p.from || f.Next > p.newest", "true"},
	}, "TestStepsEndingInTransactionsLeaveTheSameRecords"},
	{"cleaner: a large batch forgets its earlier rounds", cleanerDir + "pass.go", []edit{
		{"p.superseded[i/64] |= 1 << (i % 64)", "_ = i"},
	}, cleanerModel},
	{"cleaner: the clean point rises before all older files are filtered", cleanerDir + "rewrite.go", []edit{
		{"} else {\n\t\t\terr = p.publish(0)", "} else {\n\t\t\terr = p.publish(min(p.end, p.keys.oldest(), p.unmapped))"},
	}, cleanerModel},
	{"cleaner: a file covers log that it does not hold yet", cleanerDir + "rewrite.go", []edit{
		{"p.publish(cleanPoint)", "p.publish(max(cleanPoint, p.end))"},
	}, "TestPowerCutAtEveryOperation"},
}
