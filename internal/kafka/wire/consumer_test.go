package wire

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestEmbeddedConsumerMessagesHaveTheLimitsOfRequests(t *testing.T) {
	for n, want := range map[int]bool{3: true, EntriesMax + 1: false} {
		for _, sent := range []kmsg.ConsumerMemberMetadata{
			{Topics: make([]string, n)}, {Version: 3, OwnedPartitions: make([]kmsg.ConsumerMemberMetadataOwnedPartition, n)},
		} {
			var got kmsg.ConsumerMemberMetadata
			if ok := DecodeSubscription(sent.AppendTo(nil), &got); ok != want || (len(got.Topics)+len(got.OwnedPartitions) == n) != want {
				t.Errorf("subscription v%d with %d topics: decoded = %v, want %v", sent.Version, n, ok, want)
			}
		}
		var sent, got kmsg.ConsumerMemberAssignment
		sent.Topics = make([]kmsg.ConsumerMemberAssignmentTopic, n)
		if ok := DecodeAssignment(sent.AppendTo(nil), &got); ok != want || (len(got.Topics) == n) != want {
			t.Errorf("assignment with %d topics: decoded = %v, want %v", n, ok, want)
		}
	}
}
