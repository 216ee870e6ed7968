package request_test

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A produce response is written as PARTITION:ERROR@BASE_OFFSET,LOG_START for each partition. So
// "0:0@9,0 1:7@-1,-1" means that partition 0 stored its batch at offset 9, and that partition 1
// failed with error 7.

// With every codec, a malformed record is rejected with its index and nothing of its batch is
// stored. A valid batch is stored unchanged.
func TestMalformedRecordsAreRejected(t *testing.T) {
	right := rawclient.Plain([]byte("a"), []byte("b"), []byte("c"))
	wrong := right.Bytes()
	wrong[rawclient.BatchHeaderSize+8*2+3]++ // the offset delta of the last record
	node := fakenode.New()
	node.AddTopic("t", 1)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, codec := range codectest.Codecs {
			p := node.At("t", 0)
			next := p.Status().NextOffset
			resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, codec.Compress(wrong)))
			if result := resp.Topics[0].Partitions[0]; result.ErrorCode != 87 || kafkatest.ProduceMessage(resp) != "record 2 of 3: expected offset delta 2, got -3" {
				t.Errorf("%s: %d %s", codec.Name, result.ErrorCode, kafkatest.ProduceMessage(resp))
			}
			if p.Status().NextOffset != next {
				t.Errorf("%s: malformed batch was stored", codec.Name)
			}
			sent := codec.Compress(right.Bytes())
			if resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, slices.Clone(sent))); resp.Topics[0].Partitions[0].ErrorCode != 0 {
				t.Errorf("%s: %s", codec.Name, kafkatest.ProduceMessage(resp))
			}
			if !strings.HasSuffix(string(p.Data), string(sent[batch.HeaderSize-40:])) {
				t.Errorf("%s: stored batch differs from the one sent", codec.Name)
			}
		}
	})
}

// NoCompressedCheck skips validation for compressed batches only.
func TestNoCompressedCheckSkipsOnlyCompressedBatches(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	servertest.Run(t, request.Config{NoCompressedCheck: true}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		wrong := kafkatest.Plain(2, "")
		wrong[rawclient.BatchHeaderSize+3]++
		kafkatest.WantProduced(t, kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, kafkatest.Codec("gzip").Compress(wrong))), "0:0@0,0")
		kafkatest.WantProduced(t, kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, kafkatest.Seal(wrong))), "0:87@-1,0")
	})
}

// A max timestamp that disagrees with the records is corrected, along with the checksum.
func TestMaxTimestampIsCorrected(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for i, codec := range codectest.Codecs {
			b := rawclient.Plain([]byte("a"), []byte("b"), []byte("c"))
			b.Times = []int64{1000, 3000, 2000}
			raw := codec.Compress(b.Bytes())
			binary.BigEndian.PutUint64(raw[rawclient.FieldMaxTimestamp:], uint64([]int64{-1, 1 << 50}[i%2]))
			kafkatest.WantProduced(t, kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, kafkatest.Seal(raw))), fmt.Sprintf("0:0@%d,0", 3*i))
			p := node.At("t", 0)
			if got := p.Batches[i].Header.MaxTimestamp; got != 3000 {
				t.Errorf("%s: stored max timestamp = %d, want 3000", codec.Name, got)
			}
		}
	})
}
