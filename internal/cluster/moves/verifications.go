package moves

import (
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/survey"
)

// verifyCallsMax limits a node's requests for verification in flight, to leave room for other
// calls.
const verifyCallsMax = 4

// SurveyFunc is survey.Ask on behalf of this node.
type SurveyFunc func(ctx context.Context, node int32, request survey.Request) ([]survey.Replica, error)

// Verifications asks replicas to read their files back before another copy is given up. The
// repair.Verifier of each node does the reading.
type Verifications struct {
	ask   SurveyFunc
	turns chan struct{} // holds a token for each verifiedAmong that makes calls
}

// NewVerifications returns the Verifications that all moves of a node share.
func NewVerifications(ask SurveyFunc) *Verifications {
	return &Verifications{ask: ask, turns: make(chan struct{}, verifyCallsMax)}
}

// verifiedAmong returns those of a partition's replicas that are verified for a revision, and has
// the others verified.
func (v *Verifications) verifiedAmong(
	ctx context.Context, replicas []raftid.Replica, id metadata.PartitionID, revision uint64,
) (verified []raftid.Replica) {
	if len(replicas) == 0 {
		return nil
	}

	// One turn covers all calls, and the wait for it does not count against them. Otherwise each of
	// many simultaneous moves would use up its time in the queue, and none would end.
	select {
	case v.turns <- struct{}{}:
		defer func() { <-v.turns }()
	case <-time.After(StepTimeout): // the next round may have another target
		return nil
	case <-ctx.Done():
		return nil
	}

	request := survey.Request{Partitions: []metadata.PartitionID{id}, Verify: revision}
	for _, r := range replicas {
		rows, err := v.ask(ctx, r.Node(), request)
		if err == nil && rows[0].ID == r && !rows[0].Unverified && rows[0].Fault.Intact() {
			verified = append(verified, r)
		}
	}
	return verified
}
