package server_test

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func TestInitProducerID(t *testing.T) {
	node := fakenode.New()
	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		next := int64(1 << 32)
		for v := int16(0); v <= 5; v++ {
			for _, x := range []struct {
				txn   string
				id    int64
				epoch int16
				code  int16
			}{{"-", -1, -1, 0}, {"-", 5, 3, 0}, {"-", -1, 0, 42}, {"-", 5, -1, 42}, {"", -1, -1, 42}, {"txn", -1, -1, 53}, {"txn", 5, 3, 53}, {"txn", 5, -1, 53}} {
				req := kmsg.NewPtrInitProducerIDRequest()
				req.Version, req.ProducerID, req.ProducerEpoch = v, x.id, x.epoch
				if x.txn != "-" {
					req.TransactionalID = &x.txn
				}
				want := fmt.Sprintf("%d %d %d", x.code, -1, -1)
				if v < 3 && x.txn == "-" || x.code == 0 { // ID and epoch do not exist before v3
					want = fmt.Sprintf("0 %d 0", next)
					next++
				}
				resp := kafkatest.Ask[*kmsg.InitProducerIDResponse](c, req)
				if got := fmt.Sprintf("%d %d %d", resp.ErrorCode, resp.ProducerID, resp.ProducerEpoch); got != want {
					t.Errorf("v%d %+v: response = %s, want %s", v, x, got, want)
				}
			}
		}
		node.ProducerIDErr = raftgroup.ErrNotLeader
		req := kmsg.NewPtrInitProducerIDRequest()
		if resp := kafkatest.Ask[*kmsg.InitProducerIDResponse](c, req); resp.ErrorCode != 14 || resp.ProducerID != -1 {
			t.Errorf("node not ready: response = %+v, want error 14 and no ID", resp)
		}
	})
}
