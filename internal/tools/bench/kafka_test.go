//go:build integration

package bench

import (
	"context"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

func TestEveryModeWorksWithApacheKafka(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	kafka := apachekafka.StartForTest(t, "")
	for mode, load := range map[Mode]Load{Produce: {Records: 10_000}, EndToEnd: {Rate: 1000, Records: 500}, Consume: {Duration: 5 * time.Second}} {
		cfg := testConfig(kafka)
		cfg.Mode, cfg.Load, cfg.Partitions, cfg.Producers, cfg.Consumers, cfg.FillBytes = mode, load, 6, 2, 2, 1<<20
		r, err := measureOnce(ctx, cfg)
		if err != nil {
			t.Fatalf("%s: %v", mode, err)
		}
		for _, s := range []*Stream{r.Produce, r.Consume} {
			if s != nil && (s.Records == 0 || mode != Consume && s.Records != load.Records) {
				t.Errorf("%s: %d records with %+v", mode, s.Records, load)
			}
		}
	}
}
