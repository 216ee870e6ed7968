package main

import "context"

// slowWorkerBug is a drillBug that slow workers reveal. Its feature is their client library.
type slowWorkerBug struct{ drillBug }

const lastAttemptStarves = "a record waited too long for a worker"

var slowWorkerBugs = []drillBug{
	{"a backlog of long jobs", "fetching on poll", nodeBug{"nodes: shares: slow: a last attempt is alone only on its node", overlay{
		"internal/consumergroup/sharemembers/reservation.go": {{"nodes := t.peers()", "var nodes []int32"}},
	}, "a record that no worker failed was given up", 10}},
	{"workers are never idle", "prefetching", nodeBug{"nodes: shares: slow: no busy member is drained", overlay{
		shareQueueDir + "lastattempts.go": {{"drainAfter = 5 * time.Second", "drainAfter = time.Hour"}},
	}, lastAttemptStarves, 5}},
	{"a last attempt waits for long jobs", "prefetching", nodeBug{"nodes: shares: slow: the first drain is the longest", overlay{
		shareQueueDir + "lastattempts.go": {{"min(waited/DrainRatio, drainMax)", "drainMax"}},
	}, lastAttemptStarves, 5}},
	{"a consumer quota", "fetching on poll", nodeBug{"nodes: shares: slow: locks run while a quota mutes their connection", overlay{
		"internal/server/sharefetch/fetch.go":  {{"f.c.Meter.Unmuted()", "f.c.Meter"}},
		"internal/server/sharefetch/holder.go": {{"h.muting.Total() + ", ""}},
	}, "an acknowledgment that was made in time failed", 5}},
}

func (b slowWorkerBug) find(ctx context.Context, _ config, tmp string) (string, error) {
	return b.findWith(ctx, b.subtestOf("TestShareSlowWorkers"), tmp)
}
