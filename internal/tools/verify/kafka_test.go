//go:build integration

package verify

import (
	"context"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

func TestApacheKafkaPasses(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	lib, err := apachekafka.Download(ctx, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	kafka, err := apachekafka.Start(ctx, apachekafka.Config{Lib: lib, Dir: t.TempDir(), Nodes: 1})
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
	for name, chaos := range map[string]bool{"plain": false, "chaos": true} {
		o := shortRun(t, kafka.Addrs()...)
		o.Topic, o.Duration, o.Chaos = Topic{Name: name, Partitions: 6}, 5*time.Second, chaos
		report := mustRun(t, o)
		mustPass(t, report)
		t.Logf("%s: %d records, %+v", name, report.Read, report.Traffic)
	}
}
