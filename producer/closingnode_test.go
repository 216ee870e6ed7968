package producer

import (
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokershim"
	"github.com/oncemq/oncemq/oncemqtest"
)

func TestProducerSkipsANodeThatClosesConnections(t *testing.T) {
	t.Parallel()
	cluster := oncemqtest.Start(t)
	cluster.CreateTopicWithConfigs("t", 1, map[string]string{"dedup.by": "header", "dedup.missing": "store"})

	// Each call has a producer of its own, which has yet to find a working node.
	for place, addClosingNode := range brokershim.ClosingNodePlaces {
		bootstrap := addClosingNode(t, cluster.BootstrapServers())

		for _, key := range []string{"", place} {
			if _, err := open(t, bootstrap, eager).Send(t.Context(), Record{Topic: "t", IdempotencyKey: key}); err != nil {
				t.Errorf("%s: send with the idempotency key %q: %v", place, key, err)
			}
		}
		if found, err := open(t, bootstrap, eager).LookupKey(t.Context(), "t", place); err != nil || len(found.Holders) != 1 {
			t.Errorf("%s: lookup = %+v, %v, want one holder", place, found, err)
		}
	}
}
