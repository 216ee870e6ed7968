package lint

const inBubble = "runs only inside synctest.Test, in virtual time"

var exceptions = []exception{
	{"invariants", "internal/base/invariant", "it has no state"},

	{"concurrency", "internal/base/loglimit/limiter.go", "any goroutine logs"},
	{"concurrency", "internal/base/loglimit/summarizer.go", "any goroutine logs"},
	{"concurrency", "internal/base/memlimit/budget.go", "all connections reserve from the same budgets"},
	{"concurrency", "internal/cluster/controller/controller.go", "publishes the metadata to readers"},
	{"concurrency", "internal/cluster/metadata/producer_ids.go", "any connection takes an ID in one atomic step"},
	{"concurrency", "internal/replication/partition/maintenance.go", "the node's goroutines wait for tasks"},
	{"concurrency", "internal/replication/partition/producerscan.go", "concurrent callers share one scan"},
	{"concurrency", "internal/replication/partition/replica.go", "publishes the partition's status to readers"},
	{"concurrency", "internal/replication/raftgroup/loop.go", "starts the replica's goroutine and publishes its leader"},
	{"concurrency", "internal/replication/raftgroup/mailbox.go", "the only way into the loop, for any goroutine"},
	{"concurrency", "internal/replication/raftgroup/maintenance.go", "the node's goroutines queue tasks for the loop"},
	{"concurrency", "internal/storage/diskspace/monitor.go", "all partitions of a node share the disk's state"},
	{"concurrency", "internal/storage/raftlog/checkpointer.go", "one goroutine writes all recovery points"},
	{"concurrency", "internal/storage/raftlog/delete.go", "removes directories in parallel"},
	{"concurrency", "internal/storage/raftlog/flusher.go", "the pool of goroutines that wait for the disk"},
	{"concurrency", "internal/storage/raftlog/snapshot_set.go", "snapshots are written and removed in the background"},
	{"concurrency", "internal/storage/raftlog/state.go", "all flushers share the state file's fsyncs"},
	{"concurrency", "internal/storage/raftlog/state_open.go", "creates the condition variable of state.go"},
	{"concurrency", "internal/storage/raftlog/writer.go", "the queue between a loop and its flusher"},
	{"concurrency", "internal/storage/seglog/log.go", "readers run concurrently with the appender"},
	{"concurrency", "internal/storage/vfs/filelimit.go", "closes idle files while others are in use"},

	{"maporder", "internal/consumergroup/classic/expiry.go:expireOffsetsOf", "sorts only the few expired offsets"},
	{"maporder", "internal/replication/partition/replica.go:setStatus", "wakes each watcher independently"},
	{"maporder", "internal/server/fetch/session/cache.go:victim", "the minimum is the same in any order"},

	{"sleep", "internal/testutil/replicatest/replicatest.go:WaitFor", "polls a condition that has no channel"},
	{"sleep", "internal/replication/partition/stack_test.go:settle", "polls a condition that has no channel"},
	{"sleep", "test/compat/probe_commands.go:probeGroupMember", "polls another process"},
	{"sleep", "test/conformance/go/kafkago/main.go:main", "polls until the client has metadata"},
	{"sleep", "test/compat/generate/workload.go:fill", "lets a released binary write its recovery points"},
	{"sleep", "internal/cluster/node/fixtures_test.go:advance", inBubble},
	{"sleep", "internal/cluster/node/fulldisk_test.go:sendUntil", inBubble},
	{"sleep", "internal/cluster/transport/faults_test.go:breakConnections", inBubble},
	{"sleep", "internal/consumergroup/coordinator/fakes_test.go:pass", inBubble},
	{"sleep", "internal/server/reaper_test.go:TestNegativeIdleTimeoutKeepsConnections", inBubble},
	{"sleep", "internal/server/reaper_test.go:TestSlowSenderStaysConnected", inBubble},
	{"sleep", "internal/storage/diskspace/monitor_test.go:advance", inBubble},
	{"sleep", "test/nodesim/clock_test.go:pause", inBubble},
}
