package consume

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The topic has six partitions when the command starts.
func TestCommitsShowWhichPartitionsWereAdded(t *testing.T) {
	for name, c := range map[string]struct {
		metadata   map[int32]string // of the partitions with a commit
		firstAdded int32
	}{
		"new group":                       {nil, 6},
		"another member has just started": {map[int32]string{0: countPrefix + "6", 1: countPrefix + "6"}, 6},
		"another member has an added one": {map[int32]string{0: countPrefix + "2", 5: countPrefix + "2"}, 2},
		"members started at other times":  {map[int32]string{0: countPrefix + "4", 1: countPrefix + "3"}, 3},
		"only other clients":              {map[int32]string{0: "", 1: "7", 2: ""}, 3},
		"other clients have left a gap":   {map[int32]string{0: "", 1: "", 4: ""}, 2},
		"a reset of one partition":        {map[int32]string{0: countPrefix + "2", 4: ""}, 2},
	} {
		commits := kadm.OffsetResponses{"a": {3: {Offset: kadm.Offset{Partition: 3, At: -1}}}}
		for partition, metadata := range c.metadata {
			commits["a"][partition] = kadm.OffsetResponse{Offset: kadm.Offset{Partition: partition, Metadata: metadata}}
		}
		var first initialCounts
		first.lower("a", 6)
		first.adopt(commits)

		// A later run sees more partitions, and only a commit of the first run.
		request := kmsg.OffsetCommitRequest{Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "a", Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 1)}}}
		_ = first.annotate(&request)
		var later initialCounts
		later.lower("a", 9)
		later.adopt(kadm.OffsetResponses{"a": {0: {Offset: kadm.Offset{Metadata: *request.Topics[0].Partitions[0].Metadata}}}})

		for number := range int32(9) {
			partition, want := topicPartition{Topic: "a", Partition: number}, number >= c.firstAdded
			if first.added(partition) != want || later.added(partition) != want {
				t.Errorf("%s: %v is added: %v, and later %v; want %v", name, partition, first.added(partition), later.added(partition), want)
			}
		}
	}
}
