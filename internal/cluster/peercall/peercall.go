// Package peercall numbers the methods that nodes call on each other.
//
// To add a call, give it a number here, a row in docs/design/formats.md, and a case in Node.serve of
// package node, or in Node.peerCalled if it needs no metadata. During a rolling upgrade, a peer of
// the previous release responds with an error. A call to the leader of a partition belongs in
// package leadercall instead.
package peercall

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// The methods that nodes call on each other. Integers are big-endian. A number is never
// reused: 1 is retired.
const (
	// ReadIndex asks the metadata leader for its commit index. The request is the asking node as
	// u32. The response to this and to ProposeOnce is JSON; see
	// package metaclient.
	ReadIndex = 2
	// Transfer asks a leader to transfer a partition's leadership. The request is the Raft
	// group as u64 and the transferee's node as u32.
	Transfer = 3
	// ProposeOnce has the metadata leader apply a command at most once. The request is the index
	// for Controller.ProposeOnce as u64, then the result of metadata.Encode.
	ProposeOnce = 4
	// Relay asks a node to pass a call on. The request is the target node as u32 (ToLeader: the
	// metadata leader), the method as u8, then that method's request.
	Relay = 5
	// RaftChunk carries a part of a large message of the metadata group. The request is the
	// sending node, the part's offset and the message's size, each as u32, then the bytes.
	RaftChunk = 6
	// Status asks for a node's clock, settings and connections. The request is a metadata index as
	// u64, which the node waits a moment to apply.
	Status = 7
	// DeletedGroups asks which Raft groups belong to deleted topics. The request and the
	// response are lists of u64.
	DeletedGroups = 9
	// CanFinalize asks for the highest cluster version that a node supports. Finalize raises the
	// node's identity to the version in the request. See EncodeVersion for both.
	CanFinalize = 10
	Finalize    = 11
	// NodeReport asks for a node's Report. The request is empty.
	NodeReport = 17
	// LendEntries and LendSnapshot read a replica's files for another one's patch. The request
	// is the Raft group and an index as u64, and the bytes to skip as u32. The responses are those
	// of seglog.Log.Lend and raftlog.LendSnapshot.
	LendEntries  = 14
	LendSnapshot = 15
	// CompareProducers exchanges the last partition.ChecksumComparison of two replicas.
	// The request starts with the Raft group as u64.
	CompareProducers = 16
	// Survey, CommitsBeyond and MetadataEnd ask what a node's replicas have stored, for a
	// recovery. Requests and responses are JSON; see package survey.
	Survey        = 23
	CommitsBeyond = 24
	MetadataEnd   = 25
	// FaultyReplicas asks which replicas of a node cannot be relied on, for a disk replacement.
	// The request is a metadata index that the node applies first, and the response a list of Raft
	// groups, both as JSON.
	FaultyReplicas = 26
	// ReplicaSizes asks for the size of each replica on a node. The request is empty, and the
	// response has a Raft group and its bytes, both as u64, for each.
	ReplicaSizes = 30
	// DeadLetters carries a part of a batch to the leader of a partition that takes conflicts or
	// dead letters; see package deadletter. The empty response to the last part follows the commit.
	DeadLetters = 31
	// UnappliedKeys and AppliedKeys ask which idempotency keys a replica has, for a recovery. Requests
	// and responses are JSON; see package survey.
	UnappliedKeys = 32
	AppliedKeys   = 33
	// ConsoleSession looks up or ends a console session on the node that has created it. The request and
	// the response are JSON; see package httpserver.
	ConsoleSession = 34
)

// Timeout is the timeout of one call.
const Timeout = 3 * time.Second

// HasOwnTimeout reports whether a call is exempt from Timeout, also at a node that relays it. The time
// for DeadLetters depends on the size of the batch, so its caller and its handler each set a limit.
func HasOwnTimeout(method uint8, request []byte) bool {
	const relayedMethodAt = 4
	if method == Relay && len(request) > relayedMethodAt {
		method = request[relayedMethodAt]
	}
	return method == DeadLetters
}

// ErrMalformed means that a request or a response cannot be decoded.
var ErrMalformed = errors.New("malformed peer request")

// ToLeader is the target of a Relay for the metadata leader that the relaying node knows.
const ToLeader transport.NodeID = 0

// RelayRequest encodes the request of a Relay.
func RelayRequest(target transport.NodeID, method uint8, body []byte) []byte {
	return append(append(binary.BigEndian.AppendUint32(nil, uint32(target)), method), body...)
}

// EncodeVersion encodes a cluster version as u16.
func EncodeVersion(v metadata.Version) []byte { return binary.BigEndian.AppendUint16(nil, uint16(v)) }

// DecodeVersion reverses EncodeVersion.
func DecodeVersion(b []byte) (metadata.Version, error) {
	if len(b) < 2 {
		return 0, ErrMalformed
	}
	return metadata.Version(binary.BigEndian.Uint16(b)), nil
}

// Report is what only one node knows of the cluster's status, and the response to a
// NodeReport. Unknown fields are ignored, so versions can mix.
type Report struct {
	VersionMax metadata.Version `json:"version_max"`
	FreeBytes  *int64           `json:"free_bytes,omitempty"`
	// CopyRoom is diskspace.Monitor.CopyRoom, and WaitingCopies is copyspace.Gate.Waiting. DiskFull
	// means that the node rejects new batches.
	CopyRoom      *int64                 `json:"copy_room,omitempty"`
	WaitingCopies map[raftid.Group]int64 `json:"waiting_copies,omitempty"`
	DiskFull      bool                   `json:"disk_full,omitempty"`
	// OutOfInodes is diskspace.Monitor.OutOfInodes.
	OutOfInodes bool `json:"out_of_inodes,omitempty"`
	// DiskUsage is not sent by a node without cluster version 6.
	DiskUsage *adminapi.DiskUsage `json:"disk_usage,omitempty"`
	// Quorum is set by the metadata leader.
	Quorum *adminapi.Quorum `json:"quorum,omitempty"`
	// BytesLeft has, for up to adminapi.ListedMax moving partitions that the node leads, what their
	// new replicas have yet to copy, and BytesTotal what they copy in all.
	BytesLeft  map[raftid.Group]int64 `json:"bytes_left,omitempty"`
	BytesTotal map[raftid.Group]int64 `json:"bytes_total,omitempty"`
}

// Caller is a node that makes calls.
type Caller interface {
	// Call makes one call, within Timeout. The node may be the caller itself, except for
	// LendEntries and LendSnapshot.
	Call(ctx context.Context, node int32, method uint8, request []byte) ([]byte, error)
}

// Ask calls a method whose request and response are JSON.
func Ask[Response any](ctx context.Context, c Caller, node int32, method uint8, request any) (response Response, err error) {
	body, err := json.Marshal(request)
	if err == nil {
		body, err = c.Call(ctx, node, method, body)
	}
	if err == nil {
		err = json.Unmarshal(body, &response)
	}
	return response, err
}

// Answer serves a method that Ask calls.
func Answer[Q, R any](ctx context.Context, body []byte, serve func(context.Context, Q) (R, error)) ([]byte, error) {
	var request Q
	if json.Unmarshal(body, &request) != nil {
		return nil, ErrMalformed
	}

	response, err := serve(ctx, request)
	if err != nil {
		return nil, err
	}
	return json.Marshal(response)
}
