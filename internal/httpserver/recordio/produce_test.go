package recordio

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// pickyNode leads one partition with dedup.by=key, and rejects each batch with the key "bad".
type pickyNode struct{ rejection *kerr.Error }

func (n pickyNode) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	resp := req.ResponseKind()
	switch resp := resp.(type) {
	case *kmsg.MetadataResponse:
		resp.Topics = []kmsg.MetadataResponseTopic{{Partitions: make([]kmsg.MetadataResponseTopicPartition, 1)}}
		wire.SetKeySource(&resp.Topics[0], wire.KeySource{By: byKey})
	case *kmsg.ProduceResponse:
		resp.Topics = []kmsg.ProduceResponseTopic{{Partitions: make([]produceResult, 1)}}
		if bytes.Contains(req.AppendTo(nil), []byte("bad")) {
			resp.Topics[0].Partitions[0].ErrorCode = n.rejection.Code
		}
	}
	return resp, nil
}

// The errors are those of a key that is too long, of a dead letter that is too large, and of a
// record that depends on an unavailable partition.
func TestRejectedRecordFailsNoOtherOfItsBatch(t *testing.T) {
	for _, code := range []*kerr.Error{kerr.InvalidRecord, kerr.MessageTooLarge, kerr.NotEnoughReplicas} {
		synctest.Test(t, func(t *testing.T) {
			s := New(0, 1<<20, nil, func(string) Batching { return Batching{BytesMax: 1 << 20, Unmixed: true} }, time.Now)
			caller := &Caller{Borrow: func(context.Context, int32) (kmsg.Requestor, func(), error) {
				<-time.After(7 * time.Millisecond) // so that concurrent calls always share a request
				return pickyNode{code}, func() {}, nil
			}}
			var calls sync.WaitGroup
			for key, want := range map[string]error{"good": nil, "bad": code} {
				calls.Go(func() {
					if _, err := s.Produce(t.Context(), caller, &Record{Key: []byte(key)}); !errors.Is(err, want) {
						t.Errorf("%s: key %s: error = %v, want %v", code.Message, key, err, want)
					}
				})
			}
			calls.Wait()
		})
	}
}
