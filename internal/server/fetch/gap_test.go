package fetch_test

import (
	"encoding/binary"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// gappedBatch returns a batch of five offsets with records at deltas 0 and 2.
func gappedBatch(codec codectest.Codec) []byte {
	b := rawclient.Plain([]byte("a"), []byte("b"), []byte("c")).Bytes()
	size := (len(b) - batch.HeaderSize) / 3
	b = slices.Delete(b, batch.HeaderSize+size, batch.HeaderSize+2*size)
	binary.BigEndian.PutUint32(b[rawclient.FieldBatchLength:], uint32(len(b)-rawclient.FieldLeaderEpoch))
	binary.BigEndian.PutUint32(b[rawclient.FieldLastOffsetDelta:], 4)
	binary.BigEndian.PutUint32(b[rawclient.FieldCount:], 2)
	return codec.Compress(kafkatest.Seal(b))
}

// A batch without records at or after the fetch offset is skipped. At the log end it is returned
// only after the wait, which a new batch ends.
func TestFetchFromTrailingGap(t *testing.T) {
	const maxWait = 5 * time.Second
	for _, codec := range codectest.Codecs {
		node := fakenode.New()
		node.AddTopic("t", 1)
		p := node.At("t", 0)
		p.Append(gappedBatch(codec))
		p.Append(gappedBatch(codec))
		servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
			var id, epoch int32
			expect := func(from, wantBase batch.Offset, wantWait time.Duration) {
				req := kafkatest.SessionFetch(13, id, epoch, fmt.Sprint("t/0@", from))
				req.MaxWaitMillis, req.Topics[0].Partitions[0].PartitionMaxBytes = int32(maxWait.Milliseconds()), 1
				began := time.Now()
				resp := kafkatest.Ask[*kmsg.FetchResponse](c, req)
				id, epoch = resp.SessionID, epoch+1
				h, ok := batch.ParseHeader(resp.Topics[0].Partitions[0].RecordBatches)
				if took := time.Since(began); !ok || h.BaseOffset != wantBase || took != wantWait {
					t.Errorf("%s, from offset %d: batch %+v after %v, want base offset %d after %v", codec.Name, from, h, took, wantBase, wantWait)
				}
			}
			for from, base := range []batch.Offset{0, 0, 0, 5, 5, 5, 5, 5} {
				expect(batch.Offset(from), base, 0)
			}
			expect(8, 5, maxWait)
			expect(9, 5, maxWait)
			time.AfterFunc(time.Second, func() { p.Append(kafkatest.Plain(1, "d")) })
			expect(8, 10, time.Second)
		})
	}
}

// A batch that offers no record must not take the response's room from a later partition.
func TestLastGapDelaysNoOtherPartition(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 2)
	node.At("t", 0).Append(gappedBatch(kafkatest.Codec("none")))
	node.At("t", 1).Append(kafkatest.Plain(1, "a"))
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		req := kafkatest.SessionFetch(13, 0, 0, "t/0@3 t/1@0")
		req.MaxWaitMillis, req.MaxBytes = 5000, 1
		began := time.Now()
		got, _ := formatSessionFetch(t, kafkatest.Ask[*kmsg.FetchResponse](c, req))
		if want, took := "t/0:0<5 t/1:0<1[0-0]", time.Since(began); got != want || took != 0 {
			t.Errorf("got %q after %v, want %q at once", got, took, want)
		}
	})
}
