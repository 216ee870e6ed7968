package clustercmd

import (
	"io"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

func TestRebalanceKeepsWaitingIfItsNodeFailsBeforeTheCheck(t *testing.T) {
	plan := adminapi.Plan{Count: 1, Moves: []adminapi.Move{{Topic: "t", From: []int32{1}, To: []int32{2}}}}
	failure := io.EOF
	goal := untilRebalanced(nil, plan, func() (topicPartitions, error) {
		return topicPartitions{"t": {0: {Replicas: []int32{2}}}}, failure
	})

	if left, err := goal(adminapi.Status{}); err != nil || left.Steps == 0 {
		t.Errorf("without a response: progress = %+v, %v, want a remaining step", left, err)
	}

	failure = nil
	if left, err := goal(adminapi.Status{}); err != nil || left.Steps != 0 {
		t.Errorf("with a response: progress = %+v, %v, want no remaining step", left, err)
	}
}
