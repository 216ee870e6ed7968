package recordio

import (
	"context"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/httpserver/turns"
	"github.com/oncemq/oncemq/internal/kafka/recordfilter"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// dialLeader returns a Caller.Dial for a node that responds to each fetch with a compressed batch.
func dialLeader(t *testing.T) func(context.Context, int32) (net.Conn, error) {
	partition := kmsg.NewFetchResponseTopicPartition()
	partition.HighWatermark, partition.LastStableOffset = 1, 1
	partition.RecordBatches = kafkatest.Zeros(kafkatest.Codec("gzip"), 100)
	topics := []kmsg.FetchResponseTopic{{Partitions: []kmsg.FetchResponseTopicPartition{partition}}}

	return func(context.Context, int32) (net.Conn, error) {
		here, there := net.Pipe()
		go func() {
			for call := range kafkatest.Calls(t, there) {
				call.Respond(&kmsg.FetchResponse{Version: fetchVersion, Topics: topics})
			}
		}()
		return here, nil
	}
}

func TestPanicOfWorkerReachesItsRequestAndReleasesAll(t *testing.T) {
	for name, read := range map[string]func(context.Context, *step){
		"read": func(ctx context.Context, s *step) {
			s.scan(ctx, s.at.open, 0, func(*span, *entry) bool { panic("planted") })
		},
		"search": func(ctx context.Context, s *step) {
			s.collect = func(context.Context, *topic, int32, *entry) (keep, error) { panic("planted") }
			s.scanOpen(ctx)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			store := New(1, 160<<20, nil, nil, time.Now)
			store.cpus = turns.New[any](1)
			s := &step{Search: Search{Filter: new(recordfilter.Filter)}, search: new(searcher), at: &searchCursor{open: []*span{{until: 1}}}}
			s.scanner = scanner{store: store, caller: &Caller{Dial: dialLeader(t)}, topic: &topic{leaders: []int32{1}}}
			defer s.close()

			if p := panics.Catch(func() { read(t.Context(), s) }); p == nil || !strings.HasPrefix(p.String(), "planted") {
				t.Fatalf("%s: the request got the panic %v, want the planted one", name, p)
			}

			if bytes, decompressors := store.memory.smallFrames.Reserved(), store.memory.usual.Reserved(); bytes != 0 || decompressors != 0 {
				t.Errorf("%s: %d bytes and %d decompressors are still reserved", name, bytes, decompressors)
			}
			began := time.Now()
			if _, err := store.cpus.Take(t.Context(), nil, 1); err != nil || time.Since(began) > 0 {
				t.Errorf("%s: the next search waited %v for its turn (error %v)", name, time.Since(began), err)
			}
		})
	}
}
