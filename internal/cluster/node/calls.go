package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// The methods that nodes call on each other. Integers are big-endian. The first release has only
// methods 1 to 3, so callers of the others must handle isUnsupported.
const (
	// callPropose has the metadata leader apply a command. The request is the result of
	// metadata.Encode, the response a leaderResponse.
	callPropose = 1
	// callReadIndex asks the metadata leader for its commit index. The request is empty, the
	// response a leaderResponse.
	callReadIndex = 2
	// callTransfer asks a leader to transfer a partition's leadership; see transfer.go.
	callTransfer = 3
	// callProposeOnce is callPropose with deduplication. The request is the index for
	// Controller.ProposeOnce as u64, then the command.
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

// unsupportedText is how every release ends the error for an unknown method. Peers parse it, so it
// must not change.
func unsupportedText(method uint8) string {
	return fmt.Sprintf("calls method %d, which this version does not have", method)
}

// isUnsupported reports whether a call failed because the node that was to serve it runs a version
// without the method. The call had no effect then.
func isUnsupported(err error, method uint8) bool {
	remote, ok := errors.AsType[*transport.RemoteError](err)
	return ok && strings.HasSuffix(remote.Text, unsupportedText(method))
}

// callPeer makes one call, within callTimeout.
func (n *Node) callPeer(ctx context.Context, peer transport.NodeID, method uint8, request []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return n.cluster.transport.Call(ctx, peer, method, request)
}
