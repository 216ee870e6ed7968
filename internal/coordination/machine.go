package coordination

// Record is a record of a coordinator's log. A nil Value is a tombstone.
type Record struct{ Key, Value []byte }

// Time is a reading of a Runtime's monotonic clock in milliseconds. It starts at 1.
type Time int64

// Machine is the state of one partition, for one load. It runs ahead of the log. Its methods are
// called on the shard's goroutine, and must not block.
type Machine interface {
	// Replay applies the next record of the log, and may retain it. After an error, the record is
	// counted and skipped.
	Replay(Record) error
	// FinishReplay ends the replay. It may produce records.
	FinishReplay(now Time)

	// TakeRecords returns, in order, the records produced since the last call. They may be split
	// into batches at any point, so a crash can leave any prefix of them. It may call
	// Shard.AfterCommit.
	TakeRecords() []Record
	// LiveRecords passes the records that represent the current state to record, in the order of
	// their owners' names and starting at the first name >= from. Once record has returned false,
	// it stops before the next name and returns it. It returns "" when done.
	LiveRecords(from string, record func(Record) bool) (next string)
	// Bytes returns the approximate total size of LiveRecords, in constant time.
	Bytes() int64

	// Deadline returns the latest time at which Advance must be called, or 0 for none.
	Deadline() Time
	// Advance runs the timed work that is due. It may be called early.
	Advance(now Time)

	// BeforeRequest is called before each queued request.
	BeforeRequest()
	// AfterFlush is called at the end of each turn of the shard's loop. It must produce neither
	// records nor responses.
	AfterFlush()
	// Unload is the last call, and is made only after FinishReplay. deposed is false if the node is
	// shutting down or will load the partition again in the same term.
	Unload(deposed bool)
}
