package command

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

func newClient(t *testing.T, opts ...kgo.Opt) (*kgo.Client, *kadm.Client) {
	t.Helper()
	client := kafkatest.NewFranz(t, append(opts, kgo.MetadataMinAge(50*time.Millisecond), kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	return client, kadm.NewClient(client)
}

// awaitMetadata polls the metadata until accept returns true. Brokers learn of peers and leaders
// with a delay.
func awaitMetadata(ctx context.Context, t *testing.T, admin *kadm.Client, accept func(kadm.Metadata) bool) kadm.Metadata {
	t.Helper()
	for {
		m, err := admin.Metadata(ctx)
		if err == nil && accept(m) {
			return m
		}
		select {
		case <-ctx.Done():
			t.Fatalf("timed out: metadata = %+v, %v", m, err)
		case <-time.After(10 * time.Millisecond):
		}
	}
}
