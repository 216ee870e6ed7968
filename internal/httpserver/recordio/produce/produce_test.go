package produce

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// fakeNode leads all partitions of a topic.
type fakeNode struct {
	id, partitions byte
	by             string
	// produce fills in the result of a batch, or returns an error to lose the response.
	produce func(kmsg.ProduceRequestTopicPartition, *recordclient.Ack) error
}

func (n *fakeNode) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	resp := req.ResponseKind()
	switch resp := resp.(type) {
	case *kmsg.MetadataResponse:
		resp.Topics = []kmsg.MetadataResponseTopic{{TopicID: [16]byte{n.id}, Partitions: make([]kmsg.MetadataResponseTopicPartition, n.partitions)}}
		wire.SetKeySource(&resp.Topics[0], wire.KeySource{By: n.by})
	case *kmsg.ProduceResponse:
		resp.Topics = []kmsg.ProduceResponseTopic{{Partitions: make([]recordclient.Ack, 1)}}
		return resp, n.produce(written(req), &resp.Topics[0].Partitions[0])
	}
	return resp, nil
}

// written encodes a Produce request as a connection does, and returns its batch.
func written(req kmsg.Request) kmsg.ProduceRequestTopicPartition {
	var decoded kmsg.ProduceRequest
	_ = decoded.ReadFrom(req.AppendTo(nil))
	return decoded.Topics[0].Partitions[0]
}

// produceAll produces the records at once in virtual time, and returns their errors.
func (n *fakeNode) produceAll(t *testing.T, records ...Record) []error {
	errs := make([]error, len(records))
	synctest.Test(t, func(t *testing.T) {
		s := NewWriter(&ownNode{batching: Batching{BytesMax: 1 << 20}}, time.Now)
		caller := &Caller{Borrow: func(context.Context, int32) (kmsg.Requestor, func(), error) {
			<-time.After(7 * time.Millisecond) // so that concurrent calls always share a request
			return n, func() {}, nil
		}}
		var calls sync.WaitGroup
		for i := range records {
			calls.Go(func() {
				results, err := s.Produce(t.Context(), caller, "", records[i:i+1])
				if errs[i] = err; err == nil {
					errs[i] = results[0].Err
				}
			})
		}
		calls.Wait()
		<-time.After(time.Second) // for a request that the calls have abandoned
	})
	return errs
}

// The errors are those of a key that is too long, of a conflict that is too large, and of a
// record that depends on an unavailable partition.
func TestRejectedRecordFailsNoOtherOfItsBatch(t *testing.T) {
	for code, want := range map[*kerr.Error]error{
		kerr.InvalidRecord: kerr.InvalidRecord, kerr.MessageTooLarge: kerr.MessageTooLarge, kerr.NotEnoughReplicas: ErrNotStored,
	} {
		n := fakeNode{partitions: 1, by: recordclient.ByKey, produce: func(p kmsg.ProduceRequestTopicPartition, result *recordclient.Ack) error {
			if bytes.Contains(p.Records, []byte("bad")) {
				result.ErrorCode, result.ErrorMessage = code.Code, new("the reason")
			}
			return nil
		}}
		errs := n.produceAll(t, Record{Key: []byte("good")}, Record{Key: []byte("bad")})
		if errs[0] != nil || !errors.Is(errs[1], want) || !strings.Contains(errs[1].Error(), "the reason") {
			t.Errorf("%s: errors = %v, want none and %v with the reason", code.Message, errs, want)
		}
	}
}

// The first response is lost, and the second makes each record go into a batch of its own. Only the
// same partition with the same settings is certain to drop that copy.
func TestRecordThatMayBeStoredKeepsItsRoute(t *testing.T) {
	const duplicateTag = 20304
	for cause, respond := range map[string]func(*recordclient.Ack){
		"rejection":   func(r *recordclient.Ack) { r.ErrorCode = kerr.NotEnoughReplicas.Code },
		"no original": func(r *recordclient.Ack) { r.UnknownTags.Set(duplicateTag, nil) },
	} {
		for name, test := range map[string]struct {
			change  func(*fakeNode)
			batches int
			want    error
		}{
			"more partitions":  {func(n *fakeNode) { n.partitions = 10 }, 4, nil},
			"another dedup.by": {func(n *fakeNode) { n.by = recordclient.ByNone }, 2, recordclient.ErrOutcomeUnknown},
			"recreated topic":  {func(n *fakeNode) { n.id++ }, 2, recordclient.ErrOutcomeUnknown},
		} {
			var batches atomic.Int32
			n := &fakeNode{partitions: 1, by: "content"}
			n.produce = func(p kmsg.ProduceRequestTopicPartition, result *recordclient.Ack) error {
				if p.Partition != 0 {
					t.Errorf("%s, %s: a copy went to partition %d", cause, name, p.Partition)
				}
				switch batches.Add(1) {
				case 1:
					return io.EOF
				case 2:
					respond(result)
					test.change(n)
				}
				return nil
			}
			for _, err := range n.produceAll(t, Record{Value: []byte("a")}, Record{Value: []byte("b")}) {
				if got := int(batches.Load()); got != test.batches || !errors.Is(err, test.want) {
					t.Errorf("%s, %s: %d batches and error %v, want %d and %v", cause, name, got, err, test.batches, test.want)
				}
			}
		}
	}
}
