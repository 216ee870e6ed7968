package groups_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func TestFindGroupCoordinator(t *testing.T) {
	node := fakenode.New()
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for v := int16(0); v <= 6; v++ {
			if a := kafkatest.FindCoordinator(c, v, "g"); a.ErrorCode != 0 || a.Key != "g" || a.NodeID != fakenode.ID || a.Host != "broker.example" || a.Port != 9092 {
				t.Errorf("v%d: %+v", v, a)
			}
		}
		if len(node.Created) != 1 {
			t.Errorf("created topics = %+v, want only __consumer_offsets", node.Created)
		}
		for i := range int32(5) {
			node.SetLeader(metadata.OffsetsTopic, i, -1, 4)
		}
		for v := int16(0); v <= 6; v++ {
			if a := kafkatest.FindCoordinator(c, v, "g"); a.ErrorCode != int16(errcode.CoordinatorNotAvailable) || a.NodeID != -1 {
				t.Errorf("v%d without a leader: row = %+v, want COORDINATOR_NOT_AVAILABLE", v, a)
			}
		}
	})
}

func TestFindCoordinatorHidesInternalErrors(t *testing.T) {
	node := fakenode.New()
	node.CreateErr = context.DeadlineExceeded
	synctest.Test(t, func(t *testing.T) {
		_, c := servertest.Connect(t, request.Config{}, node)
		if a := kafkatest.FindCoordinator(c, 4, "g"); a.ErrorCode != int16(errcode.CoordinatorNotAvailable) || *a.ErrorMessage != "timed out" {
			t.Errorf("code %d with %q, want COORDINATOR_NOT_AVAILABLE with \"timed out\"", a.ErrorCode, *a.ErrorMessage)
		}
	})
}

// Coordinator types other than consumer groups get a fatal error.
func TestUnsupportedCoordinatorTypesAreFatal(t *testing.T) {
	servertest.Run(t, request.Config{}, fakenode.New(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for v := int16(1); v <= 6; v++ { // v0 has no coordinator type
			for kind, want := range map[int8]struct {
				code int16
				text string
			}{
				1:  {int16(errcode.TransactionalIDNotAllowed), "set the cluster setting transactions.enable=true"},
				2:  {int16(errcode.InvalidRequest), "type 2"},
				-1: {int16(errcode.InvalidRequest), "type -1"},
			} {
				if kind == 1 && v > 3 { // Java shows the message for this code
					want.code = int16(errcode.UnsupportedVersion)
				}
				req := kmsg.NewPtrFindCoordinatorRequest()
				req.Version, req.CoordinatorType, req.CoordinatorKey, req.CoordinatorKeys = v, kind, "k", []string{"k", "l"}
				resp := kafkatest.Ask[*kmsg.FindCoordinatorResponse](c, req)
				rows := resp.Coordinators
				if kind == 1 && v == 3 { // names this node, which then rejects InitProducerId
					if here := h.Node.Brokers()[0]; resp.ErrorCode != 0 || resp.NodeID != here.ID || resp.Host != here.Host || resp.Port != here.Port {
						t.Errorf("v3 transaction coordinator = %+v, want this node", resp)
					}
					continue
				}
				if v < 4 {
					row := kmsg.FindCoordinatorResponseCoordinator{NodeID: resp.NodeID, Port: resp.Port, ErrorCode: resp.ErrorCode, ErrorMessage: resp.ErrorMessage}
					rows = []kmsg.FindCoordinatorResponseCoordinator{row}
				} else if len(rows) != 2 || rows[0].Key != "k" || rows[1].Key != "l" {
					t.Errorf("v%d: %+v", v, rows)
				}
				for _, row := range rows {
					if row.ErrorCode != want.code || row.NodeID != -1 || row.Port != -1 || !strings.Contains(*row.ErrorMessage, want.text) {
						t.Errorf("v%d type %d: unexpected row %+v", v, kind, row)
					}
				}
			}
		}
	})
}
