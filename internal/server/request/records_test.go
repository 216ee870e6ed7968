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
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

// Whatever the codec, a wrong record is refused with its number, nothing of its batch is stored, and what is right is stored
// as it came.
func TestRecordsInside(t *testing.T) {
	right := rawclient.Plain([]byte("a"), []byte("b"), []byte("c"))
	wrong := right.Bytes()
	wrong[rawclient.BatchHeaderSize+8*2+3]++ // the offset delta of the last record
	node := fakenode.New()
	node.AddTopic("t", 1)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, codec := range rawclient.Codecs {
			p := node.At("t", 0)
			next := p.Status().NextOffset
			resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, codec.Compress(wrong)))
			if answer := resp.Topics[0].Partitions[0]; answer.ErrorCode != 87 || kafkatest.ProduceMessage(resp) != "record 2 of 3: expected offset delta 2, got -3" {
				t.Errorf("%s: %d %s", codec.Name, answer.ErrorCode, kafkatest.ProduceMessage(resp))
			}
			if p.Status().NextOffset != next {
				t.Errorf("%s: stored", codec.Name)
			}
			sent := codec.Compress(right.Bytes())
			if resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, slices.Clone(sent))); resp.Topics[0].Partitions[0].ErrorCode != 0 {
				t.Errorf("%s: %s", codec.Name, kafkatest.ProduceMessage(resp))
			}
			if !strings.HasSuffix(string(p.Data), string(sent[batch.HeaderSize-40:])) {
				t.Errorf("%s: not stored as it was sent", codec.Name)
			}
		}
	})
}

// A batch that inflates without end is refused; one that is only unusual is not.
func TestBombIsRefused(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, name := range []string{"gzip", "zstd"} {
			if resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, kafkatest.Zeros(kafkatest.Codec(name), request.DecompressedBytesMax))); resp.Topics[0].Partitions[0].ErrorCode != 87 ||
				!strings.Contains(kafkatest.ProduceMessage(resp), "more than 134217728 bytes") {
				t.Errorf("%s: a bomb: %s", name, kafkatest.ProduceMessage(resp))
			}
			if resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, kafkatest.Zeros(kafkatest.Codec(name), 2*request.DecompressedBytesUsual))); resp.Topics[0].Partitions[0].ErrorCode != 0 {
				t.Errorf("%s: 16 MiB of zeros: %s", name, kafkatest.ProduceMessage(resp))
			}
		}
	})
}

// Only compressed batches of trusted producers are not looked into.
func TestTrustedProducers(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	servertest.Run(t, request.Config{NoCompressedCheck: true}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		wrong := kafkatest.Plain(2, "")
		wrong[rawclient.BatchHeaderSize+3]++
		kafkatest.WantProduced(t, kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, kafkatest.Codec("gzip").Compress(wrong))), "0:0@0,0")
		kafkatest.WantProduced(t, kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, kafkatest.Seal(wrong))), "0:87@-1,0")
	})
}

// A largest timestamp that is not that of the records is corrected, and the batch is whole with it.
func TestLargestTimestampIsCorrected(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for i, codec := range rawclient.Codecs {
			b := rawclient.Plain([]byte("a"), []byte("b"), []byte("c"))
			b.Times = []int64{1000, 3000, 2000}
			raw := codec.Compress(b.Bytes())
			binary.BigEndian.PutUint64(raw[rawclient.FieldMaxTimestamp:], uint64([]int64{-1, 1 << 50}[i%2]))
			kafkatest.WantProduced(t, kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, kafkatest.Seal(raw))), fmt.Sprintf("0:0@%d,0", 3*i))
			p := node.At("t", 0)
			if got := p.Batches[i].Header.MaxTimestamp; got != 3000 {
				t.Errorf("%s: %d is stored", codec.Name, got)
			}
		}
	})
}
