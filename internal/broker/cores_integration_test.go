//go:build integration

package broker_test

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// The event loop has more runners with more cores, and waits in another way with only one. The test is not
// parallel, because GOMAXPROCS belongs to the process.
func TestRecordsStayInOrderWithAnyNumberOfCores(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	configs := twoFounders(t)
	secret := writeSecrets(t, filepath.Join(t.TempDir(), "key"), "a")
	for _, cfg := range configs {
		cfg.ClusterSecretFile = secret
		cfg.Settings = map[string]string{"num.partitions": "12", "default.replication.factor": "2"}
		startInBackground(t, cfg)
	}
	for _, cfg := range configs {
		awaitText(t, func() string { return httpText(cfg.HTTP, "/readyz") }, "200 OK")
	}

	for _, cores := range []int{1, 2, 3, 4, 8, 16} {
		runtime.GOMAXPROCS(cores)
		produceAndCheckOrder(t, configs[0].Listen, fmt.Sprint("cores-", cores))
	}
}

// produceAndCheckOrder sends small, compressed and large records at the same time, and reads them back.
func produceAndCheckOrder(t *testing.T, addr, topic string) {
	const keys, perKey = 12, 8
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	options := []kgo.Opt{
		kgo.SeedBrokers(addr), kgo.AllowAutoTopicCreation(), kgo.MetadataMinAge(50 * time.Millisecond), kgo.ProducerLinger(0),
	}

	var producers sync.WaitGroup
	defer producers.Wait()
	kinds := []struct {
		codec kgo.CompressionCodec
		size  int
	}{{kgo.NoCompression(), 10}, {kgo.SnappyCompression(), 2000}, {kgo.NoCompression(), 60_000}}
	for kind, k := range kinds {
		client := kafkatest.NewFranz(t, append([]kgo.Opt{kgo.ProducerBatchCompression(k.codec)}, options...)...)
		producers.Go(func() {
			defer client.Close()
			for n := range perKey {
				var records []*kgo.Record
				for key := range keys {
					value := append(fmt.Append(nil, n), make([]byte, k.size)...)
					records = append(records, &kgo.Record{Topic: topic, Key: fmt.Append(nil, kind, key), Value: value})
				}
				if err := client.ProduceSync(ctx, records...).FirstErr(); err != nil {
					t.Errorf("%s: %v", topic, err)
				}
			}
		})
	}

	consumer := kafkatest.NewFranz(t, append([]kgo.Opt{kgo.ConsumeTopics(topic), kgo.FetchMaxWait(100 * time.Millisecond)}, options...)...)
	defer consumer.Close()
	next := map[string]int{}
	for left := len(kinds) * keys * perKey; left > 0; {
		fetches := consumer.PollFetches(ctx)
		if ctx.Err() != nil {
			t.Fatalf("%s: %d records are missing: %v", topic, left, fetches.Err())
		}
		for r := range fetches.RecordsAll() {
			if got, want := string(bytes.TrimRight(r.Value, "\x00")), strconv.Itoa(next[string(r.Key)]); got != want {
				t.Fatalf("%s: key %s has record %s, want %s", topic, r.Key, got, want)
			}
			next[string(r.Key)]++
			left--
		}
	}
}
