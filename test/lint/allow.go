package lint

// exceptions are what the rules would forbid and what is right nevertheless.
var exceptions = []exception{
	// The real file system.
	{"sources", "internal/storage/vfs/os.go", "this is the file system that the others are given"},
	{"sources", "internal/storage/vfs/os_linux.go", "the same, where systems differ"},
	{"sources", "internal/storage/vfs/os_darwin.go", "the same, where systems differ"},
	{"sources", "internal/storage/vfs/owner.go", "the same, for commands that run as root"},

	{"concurrency", "internal/storage/vfs/bounded.go", "a handle is closed while others are in use: the locks say which"},

	{"concurrency", "internal/base/memlimit/budget.go", "all connections borrow from the same budgets"},
	{"concurrency", "internal/base/loglimit/seldom.go", "all connections log the same lines"},

	// Ids from memory, for any goroutine, beside the state machine that gives the numbers behind them.
	{"sources", "internal/cluster/metadata/producer_ids.go", "every connection takes ids, and taking one is a single atomic step"},

	// Readers beside one appender, and what is shared by all groups of a node.
	{"concurrency", "internal/storage/seglog/log.go", "readers run beside the appender; the lock covers what it shows them"},
	{"concurrency", "internal/storage/raftlog/state.go", "one file for all groups: their flushers share its syncs"},
	{"concurrency", "internal/storage/raftlog/state_open.go", "makes the condition variable of state.go"},
	{"concurrency", "internal/storage/raftlog/flusher.go", "a shell: the pool of goroutines that wait for the disk"},
	{"concurrency", "internal/storage/raftlog/writer.go", "a shell: what a loop hands over and its flusher takes"},
	{"concurrency", "internal/storage/raftlog/marker.go", "a shell: one goroutine that writes the marks of all groups"},
	{"concurrency", "internal/storage/raftlog/delete.go", "the directories of a batch of groups are removed in parallel"},
	{"concurrency", "internal/storage/raftlog/bases.go", "base snapshots are written and removed in the background, beside the loop that reads which there are"},
	{"sources", "internal/storage/raftlog/marker.go:marker.run", "marks are written late on purpose; nothing is decided by this timer"},

	{"sources", "internal/cluster/node/monotonic.go:monotonicNow", "leases run on the clock of the node's timers, not on the wall clock that is passed in"},
	{"sources", "internal/consumergroup/coordinator/coordinator.go:monotonicNow", "the same for sessions"},

	// Founders ask each other until all are there.
	{"sources", "internal/cluster/bootstrap/identity.go", "an address is taken apart, and nothing is connected to"},
	{"sources", "internal/cluster/bootstrap/founding.go:sleep", "a pause between two rounds of questions"},
	{"sources", "internal/cluster/bootstrap/founding.go:Identity.askAll", "a question has 2 s"},
	{"concurrency", "internal/cluster/bootstrap/identity.go", "answers are given while a founder asks"},
	{"concurrency", "internal/cluster/bootstrap/founding.go", "all founders are asked at the same time"},

	// What clients name their fetch sessions by.
	{"sources", "internal/server/fetchsession.go", "a random number, on which nothing depends but that it is new"},

	// The network between nodes. Everything but frame.go, fields.go, message.go and inbox.go is shell.
	{"sources", "internal/cluster/transport/config.go", "connections between nodes are this package's"},
	{"sources", "internal/cluster/transport/connection.go", "the same"},
	{"sources", "internal/cluster/transport/outbox.go", "the same: writev"},
	{"sources", "internal/cluster/transport/handshake.go", "the same"},
	{"sources", "internal/cluster/transport/listener.go", "the same"},
	{"sources", "internal/cluster/transport/peer.go", "the same"},
	{"sources", "internal/cluster/transport/transport.go", "the same, and the random number of a process, on which nothing depends but that it is new"},
	{"sources", "internal/cluster/transport/listener.go:Listener.tickAlways", "the one clock of the package: silence is counted in its ticks"},
	{"sources", "internal/cluster/transport/listener.go:Listener.acceptAll", "a pause when the system refuses to take connections"},
	{"sources", "internal/cluster/transport/listener.go:Listener.serve", "a stranger has 5 s for its handshake"},
	{"sources", "internal/cluster/transport/peer.go:peer.keepDialing", "a pause between two attempts to connect"},
	{"sources", "internal/cluster/transport/peer.go:peer.dial", "an attempt to connect has 5 s"},
	{"concurrency", "internal/cluster/transport/queue.go", "any goroutine sends, a connection's writer takes"},
	{"concurrency", "internal/cluster/transport/connection.go", "each connection has a reader and a writer"},
	{"concurrency", "internal/cluster/transport/calls.go", "any goroutine calls, and each call is answered on its own"},
	{"concurrency", "internal/cluster/transport/seldom.go", "lines for the log come from all of them"},
	{"concurrency", "internal/cluster/transport/peer.go", "four connections of one peer come and go by themselves"},
	{"concurrency", "internal/cluster/transport/transport.go", "starts the dialers, and waits for everything at its end"},
	{"concurrency", "internal/cluster/transport/listener.go", "takes connections, each on a goroutine"},

	// The shells of a replica. Its cores (core.go, partition.go, flight.go) have no exception.
	{"concurrency", "internal/replication/replica/mailbox.go", "the only way into a loop, for any goroutine"},
	{"concurrency", "internal/replication/replica/loop.go", "the one goroutine of a replica publishes who leads to readers"},
	{"concurrency", "internal/replication/replica/replica.go", "starts a partition's one goroutine and publishes its status to readers"},
	{"concurrency", "internal/replication/replica/metadata.go", "starts raft0's one goroutine and publishes its view to readers"},
	{"concurrency", "internal/replication/replica/housekeeping.go", "chores come from the node's goroutines, and wait for the loop"},
	{"concurrency", "internal/replication/replica/survey.go", "whoever asks for the producers shares one look of the loop"},
	{"order", "internal/server/fetch/session/cache.go:Cache.victim", "the least of all is the same in every order"},
	{"order", "internal/replication/replica/replica.go:Partition.announce", "each watcher is woken without waiting, and none hears of another"},

	{"order", "internal/consumergroup/classic/expiry.go:Groups.expireOffsetsOf", "most offsets have not expired, and those that have are sorted"},

	{"errors", "internal/testutil/brokerproc/testbroker.go:Broker.AwaitReady", "the last answer and the exit status may be nil, and are for a person"},

	{"size", "internal/verify/history/history_test.go:TestPlantedFaults", "a table of faults, one after the other"},
	{"tests", "internal/replication/replica/partition_test.go:waitFor", "polls a condition that has no channel; the bound only ends a failure"},
	{"tests", "internal/replication/replica/stack_test.go:stack.settle", "the same: what is on its way is asked in the loop"},
	{"tests", "internal/cluster/transport/disturbed_test.go:breakConnections", "called in bubbles only: the time is virtual"},
	{"tests", "internal/cluster/node/fulldisk_test.go:sendUntil", "called in bubbles only: the time is virtual"},
	{"tests", "internal/cluster/node/space_test.go:pass", "called in bubbles only: the time is virtual"},
	{"tests", "test/nodesim/clock_test.go:pause", "called in bubbles only: the time is virtual"},
	{"tests", "internal/consumergroup/coordinator/fakes_test.go:pass", "called in bubbles only: the time is virtual"},
	{"tests", "internal/server/janitor_test.go:TestIdleConnectionsStayWhenTheyMay", "in a bubble that served makes: the time is virtual"},
	{"tests", "internal/server/janitor_test.go:TestSlowRequests", "the same"},
}
