package recordclient

import (
	"context"
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// failingNode responds to Metadata with an error for the topic.
type failingNode struct{ err *kerr.Error }

func (n failingNode) Request(context.Context, kmsg.Request) (kmsg.Response, error) {
	return &kmsg.MetadataResponse{Topics: []kmsg.MetadataResponseTopic{{ErrorCode: n.err.Code}}}, nil
}

func TestLookUpTellsAMissingTopicFromStaleMetadata(t *testing.T) {
	for code, want := range map[*kerr.Error]error{
		kerr.UnknownTopicOrPartition:  ErrNoTopic,
		kerr.LeaderNotAvailable:       kerr.BrokerNotAvailable,
		kerr.TopicAuthorizationFailed: kerr.TopicAuthorizationFailed,
	} {
		if _, err := LookUp(t.Context(), failingNode{code}, "t", true); !errors.Is(err, want) {
			t.Errorf("%s: error = %v, want %v", code.Message, err, want)
		}
	}
}
