package main

import "context"

// yearsBug is a nodeBug that only a cluster's age reveals.
type yearsBug struct{ nodeBug }

var yearsBugs = []yearsBug{
	{nodeBug{"nodes: years: a segment ages only by log time", overlay{
		partitionDir + "segmentage.go": {{"now.Sub(a.began) >= limit || ", ""}},
	}, "a record outlasts its retention", 1}},
	{nodeBug{"nodes: years: the metadata log has the segments of a partition", overlay{
		"internal/cluster/datadir/groups.go": {{"metadataSegmentEntries = 512", "metadataSegmentEntries = 1 << 18"}},
	}, "the work of a start grows with the cluster's history", 1}},
	{nodeBug{"nodes: years: a quiet coordinator never rewrites its log", overlay{
		"internal/coordination/log.go": {{"(large || old)", "(large || old && false)"}},
	}, "the data directory grows with the cluster's history", 1}},
	{nodeBug{"nodes: years: the controller remembers every command", overlay{
		"internal/cluster/controller/history.go": {{"const maxHistory = 4096", "const maxHistory = 1 << 30"}},
	}, "memory grows with the cluster's history", 1}},
}

func (b yearsBug) find(ctx context.Context, _ config, tmp string) (string, error) {
	return b.findWith(ctx, "^TestYears$", tmp, "-months", "12")
}
