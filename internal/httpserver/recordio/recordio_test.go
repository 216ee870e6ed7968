package recordio

import (
	"context"
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Any node continues from a cursor, also during an upgrade, so its text must not change.
func TestCursorTextIsStable(t *testing.T) {
	const content, text = "123456789", "MTIzNDU2Nzg5y_Q5Jg"
	if got := EncodeCursor([]byte(content)); got != text {
		t.Errorf("EncodeCursor = %s, want %s", got, text)
	}
	if got, err := DecodeCursor(text); err != nil || string(got) != content {
		t.Errorf("DecodeCursor = %q, %v, want %s", got, err, content)
	}

	for i := range len(text) {
		if _, err := DecodeCursor(text[:i]); !errors.Is(err, ErrInvalidCursor) {
			t.Errorf("DecodeCursor(%q) = %v, want ErrInvalidCursor", text[:i], err)
		}
	}
}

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
