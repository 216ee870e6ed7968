//go:build integration

package request_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// A decompression bomb is rejected, but a batch that is merely large is accepted.
func TestDecompressionBombIsRejected(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, name := range []string{"gzip", "zstd"} {
			if resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, kafkatest.Zeros(kafkatest.Codec(name), request.DecompressedBytesMax))); resp.Topics[0].Partitions[0].ErrorCode != 87 ||
				!strings.Contains(kafkatest.ProduceMessage(resp), "more than 134217728 bytes") {
				t.Errorf("%s: bomb: message = %s, want error 87 with the limit", name, kafkatest.ProduceMessage(resp))
			}
			if resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, kafkatest.Zeros(kafkatest.Codec(name), 2*request.DecompressedBytesUsual))); resp.Topics[0].Partitions[0].ErrorCode != 0 {
				t.Errorf("%s: 16 MiB of zeros: error %s, want none", name, kafkatest.ProduceMessage(resp))
			}
		}
	})
}
