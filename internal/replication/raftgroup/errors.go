package raftgroup

import "errors"

// Errors shared by all state machines. They may be wrapped.
var (
	// ErrNotLeader means that this replica is not the leader, or is not ready yet. The request was
	// not accepted (Kafka error code 6).
	ErrNotLeader = errors.New("not the leader of this partition, or not ready yet")
	// ErrOffline means that the replica can neither write nor read. The request was not accepted
	// (Kafka error code 56).
	ErrOffline = errors.New("partition is offline")
	// ErrLeadershipLost means that Raft accepted the entry, but this replica lost leadership before
	// it learned the outcome. Either the entry was truncated here, though another replica may still
	// commit it, or the number of replicas that have it is unknown. A retry resolves the outcome
	// (Kafka error code 20).
	ErrLeadershipLost = errors.New("leadership lost after append; outcome unknown")
	// ErrStopped means that the replica has stopped. The outcome of an accepted entry is unknown,
	// so the server closes the connection and the client's retry resolves it.
	ErrStopped = errors.New("partition is stopped")
	// ErrNewerLog means that the log holds an entry that this version does not know.
	ErrNewerLog = errors.New("log was written by a newer version")
)
