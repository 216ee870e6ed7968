package admin_test

import (
	"encoding/base64"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/admin"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func TestPagesThatWaitForMemoryDoNotDelayOtherScans(t *testing.T) {
	const large = 64 << 10
	node := fakenode.TwoPartitions()
	node.PlaceTopic(metadata.ConflictsTopic, slices.Repeat([][]int32{{fakenode.ID}}, deadletter.ConflictsPartitions), metadata.ConflictsSettings())
	topic, _ := node.Topics().ByName("t")
	id := base64.RawURLEncoding.AppendEncode(nil, topic.ID[:])
	conflict := record.AppendWithHeaders(make([]byte, batch.HeaderSize), 0, nil, make([]byte, large), func(yield func(name, value []byte) bool) {
		yield([]byte("oncemq.conflict.topic.id"), id)
	})
	batch.PutHeader(conflict, 1, 0)
	node.At(metadata.ConflictsTopic, deadletter.ConflictsPartition(topic.ID)).Append(conflict)
	read := func(bytes int) *wire.AdminRequest {
		arguments := fmt.Appendf(nil, `{"topic":"t","limit":1,"max_bytes":%d}`, bytes)
		return &wire.AdminRequest{Operation: string(adminapi.ReadConflicts), TimeoutMillis: 100, Arguments: arguments}
	}
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		want := func(bytes int, code errcode.Code) {
			t.Helper()
			if resp := kafkatest.Ask[*wire.AdminResponse](c, read(bytes)); resp.ErrorCode != int16(code) {
				t.Errorf("page of %d bytes: error %d %q, want %d", bytes, resp.ErrorCode, resp.ErrorMessage, code)
			}
		}
		budget := &h.Server.Budgets.Responses
		all, _ := budget.Reserve(budget.Limit(), nil, nil)
		var waiting []*kafkatest.Client
		for range admin.OperationsMax {
			client := h.Client()
			t.Cleanup(client.Close)
			client.Send(read(large))
			waiting = append(waiting, client)
			synctest.Wait()
		}
		want(1, errcode.None)
		want(large, errcode.RequestTimedOut)
		all.Release()
		for _, client := range waiting {
			if resp := client.Receive().(*wire.AdminResponse); len(resp.Result) < large {
				t.Errorf("page that waited: %d bytes, error %q", len(resp.Result), resp.ErrorMessage)
			}
		}
		want(large, errcode.None)
	})
}
