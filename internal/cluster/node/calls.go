package node

import (
	"context"
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// The methods that nodes call on each other. Integers are big-endian. A number is never
// reused: 1 belonged to release 0.1.0.
const (
	// callReadIndex asks the metadata leader for its commit index. The request is empty. The
	// response to this and to callProposeOnce is JSON; see package metaclient.
	callReadIndex = 2
	// callTransfer asks a leader to transfer a partition's leadership; see transfer.go.
	callTransfer = 3
	// callProposeOnce has the metadata leader apply a command at most once. The request is the index
	// for Controller.ProposeOnce as u64, then the result of metadata.Encode.
	callProposeOnce = 4
	// callRelay asks a node to pass a call on. The request is the target node as u32 (toLeader: the
	// metadata leader), the method as u8, then that method's request.
	callRelay = 5
	// callRaftChunk carries a part of a large message of the metadata group. The request is the
	// sending node, the part's offset and the message's size, each as u32, then the bytes.
	callRaftChunk = 6
	// callStatus asks for a node's statusReport. The request is a metadata index as u64, which the
	// node waits a moment to apply.
	callStatus = 7
	// callDeletedGroups asks which Raft groups belong to deleted topics. The request and the
	// response are lists of u64.
	callDeletedGroups = 9
	// callCanFinalize succeeds on a node that supports cluster version 2, and callFinalize makes
	// that node's identity version 2. Requests and responses are empty.
	callCanFinalize = 10
	callFinalize    = 11
	// callNodeReport asks for a node's nodeReport. The request is empty.
	callNodeReport = 17
	// callLendEntries and callLendSnapshot read a replica's files for another one's patch. The request
	// is the Raft group and an index as u64, and the bytes to skip as u32. The responses are those of
	// seglog.Log.Lend and raftlog.LendSnapshot.
	callLendEntries  = 14
	callLendSnapshot = 15
	// callCompareProducers exchanges the last partition.Comparison of two replicas; see diverged.go.
	// The request starts with the Raft group as u64.
	callCompareProducers = 16
	// callSurvey, callCommitsBeyond and callMetadataEnd ask what a node's replicas have stored, for a
	// recovery. Requests and responses are JSON; see survey.go.
	callSurvey        = 23
	callCommitsBeyond = 24
	callMetadataEnd   = 25
	// callFaultyReplicas asks which replicas of a node cannot be relied on, for a disk replacement.
	// The request is a metadata index that the node applies first, and the response a list of Raft
	// groups, both as JSON.
	callFaultyReplicas = 26
	// callReplicaSizes asks for the size of each replica on a node. The request is empty, and the
	// response has a Raft group and its bytes, both as u64, for each.
	callReplicaSizes = 30
)

const (
	// callTimeout is the timeout of one call.
	callTimeout = 3 * time.Second
	// callBackoff is the delay after a failed call to the metadata leader.
	callBackoff = 50 * time.Millisecond
)

var errMalformedCall = errors.New("malformed peer request")

// callPeer makes one call, within callTimeout.
func (n *Node) callPeer(ctx context.Context, peer transport.NodeID, method uint8, request []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return n.cluster.transport.Call(ctx, peer, method, request)
}
