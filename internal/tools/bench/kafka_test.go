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
	lib, err := apachekafka.Download(ctx, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	kafka, err := apachekafka.Start(ctx, apachekafka.Config{Lib: lib, Dir: t.TempDir(), Nodes: 1, Brief: true})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := kafka.Close(); err != nil {
			t.Error(err)
		}
	}()
	if _, err := kafka.AwaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	for mode, load := range map[Mode]Load{Produce: {Records: 10_000}, EndToEnd: {Rate: 1000, Records: 500}, Consume: {Duration: 5 * time.Second}} {
		cfg := testConfig(kafka.Addrs()...)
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
