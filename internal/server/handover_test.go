package server_test

import (
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// A node that supports only version 5 would ignore a handover, and go on accepting writes.
func TestHandoverNeedsClusterVersion6(t *testing.T) {
	node := fakenode.New()
	node.PlaceTopic("t", [][]int32{{fakenode.ID}}, nil)

	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, _ *kafkatest.Client) {
		client := h.FranzClient(t, adminclient.Options()...)
		defer client.Close()

		handover := adminapi.NewHandover{Topics: [][16]byte{kafkatest.TopicID("t")}, Cluster: "new"}
		_, err := adminclient.Call(t.Context(), client.SeedBrokers()[0], adminapi.HandOver, handover, time.Minute)
		if rejected, _ := errors.AsType[adminclient.RejectedError](err); !rejected.HasCode(kerr.UnsupportedVersion) {
			t.Errorf("handover: %v, want UNSUPPORTED_VERSION", err)
		}

		admin := adminclient.New(client, adminclient.Timeouts{Request: time.Minute})
		if _, err := admin.Handovers(t.Context(), ""); !errors.Is(err, adminclient.ErrNoHandovers) {
			t.Errorf("list of handovers: %v, want ErrNoHandovers", err)
		}
	})
}
