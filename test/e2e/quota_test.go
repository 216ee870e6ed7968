//go:build integration

package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

func TestQuotaCommands(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	for _, step := range []struct {
		args string
		code int
		want string // all of stdout, or a part of stderr
	}{
		{"list", 0, ""},
		{"set --user app producer_byte_rate=1MiB controller_mutation_rate=0.5", 0, "set controller_mutation_rate=0.5, producer_byte_rate=1048576 for user=app"},
		{"set --user app --default-client-id consumer_byte_rate=7 --json", 0, `{"entity":{"client-id":null,"user":"app"},"quotas":{"consumer_byte_rate":7}}`},
		{"set --client-id a\x1b producer_ids_rate=2", 0, `set producer_ids_rate=2 for "client-id=a\x1b"`},
		{"list --user app", 0, "ENTITY KEY RATE user=app controller_mutation_rate 0.5 user=app producer_byte_rate 1048576 user=app,client-id=<default> consumer_byte_rate 7"},
		{"delete --user app producer_byte_rate consumer_byte_rate", 1, "user=app has no consumer_byte_rate"},
		{"delete --user app producer_byte_rate", 0, "deleted producer_byte_rate=1048576 for user=app"},
		{"delete --user app", 0, "deleted controller_mutation_rate=0.5 for user=app"},
		{"delete --user app", 1, "user=app has no quota"},
		{"delete --user app --if-exists", 0, ""},
		{"set producer_byte_rate=1", 2, "--user, --default-user, --client-id, --default-client-id, --ip or --default-ip is required"},
		{"set --user= --default-client-id producer_byte_rate=1", 2, "--user must not be empty"},
		{"set --user User:app producer_byte_rate=1", 2, `use "app"`},
		{"set --user app unknown=50", 2, "does not enforce"},
		{"set --user other request_percentage=12.5", 0, "set request_percentage=12.5 for user=other"},
		{"delete --user other", 0, "deleted request_percentage=12.5 for user=other"},
		{"set --ip 2001:db8:0::1 connection_creation_rate=5", 0, "set connection_creation_rate=5 for ip=2001:db8:0::1"},
		{"delete --ip 2001:db8::1", 0, "deleted connection_creation_rate=5 for ip=2001:db8::1"},
		{"set --ip example.com connection_creation_rate=5", 2, "not an IP address"},
		{"set --default-ip producer_byte_rate=5", 2, "the only key of an ip"},
		{"set --user app producer_byte_rate=0", 2, "must be above 0"},
		{"set --user app producer_ids_rate=1KiB", 2, "must be a number"},
		{"list", 0, `ENTITY KEY RATE "client-id=a\x1b" producer_ids_rate 2 user=app,client-id=<default> consumer_byte_rate 7`},
	} {
		e := runCLI(t, b, nil, append([]string{"quota"}, strings.Fields(step.args)...)...)
		if e.code != step.code || e.code == 0 && strings.Join(strings.Fields(e.stdout), " ") != step.want || e.code != 0 && !strings.Contains(e.stderr, step.want) {
			t.Errorf("quota %s: code %d, stdout %q, stderr %q; want %d and %q", step.args, e.code, e.stdout, e.stderr, step.code, step.want)
		}
	}
}

// BenchmarkQuota reports the rate of record values that franz-go reaches as a percentage of its
// quota, and fails outside 90 to 110. Run it with -benchtime 1x; it takes about 45 s.
func BenchmarkQuota(b *testing.B) {
	const rate, warmUp, period = 2 << 20, 3 * time.Second, 10 * time.Second
	broker, err := launch(brokerproc.Config{Data: b.TempDir()})
	noError(b, err)
	b.Cleanup(func() { noError(b, broker.Kill()) })
	connect := func(b *testing.B, opts ...kgo.Opt) *kgo.Client {
		return kafkatest.NewFranz(b, append(opts, kgo.SeedBrokers(broker.Addr()), kgo.DefaultProduceTopic("limited"),
			kgo.ProducerBatchMaxBytes(64<<10), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MaxBufferedRecords(1000))...)
	}
	admin := kadm.NewClient(connect(b))
	_, err = admin.CreateTopic(b.Context(), 1, 1, nil, "limited")
	noError(b, err)
	_, err = admin.AlterClientQuotas(b.Context(), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "user"}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: rate}, {Key: "consumer_byte_rate", Value: rate}},
	}})
	noError(b, err)
	value := make([]byte, 1024)
	measure := func(b *testing.B, clients int, step func(context.Context, *kgo.Client, *atomic.Int64), opts ...kgo.Opt) {
		var bytes atomic.Int64
		for range clients {
			client := connect(b, opts...)
			go func() {
				for b.Context().Err() == nil {
					step(b.Context(), client, &bytes)
				}
			}()
		}
		<-time.After(warmUp)
		before, start := bytes.Load(), time.Now()
		<-time.After(period)
		percent := 100 * float64(bytes.Load()-before) / time.Since(start).Seconds() / rate
		if b.ReportMetric(percent, "%quota"); percent < 90 || percent > 110 {
			b.Errorf("reached %.1f %% of the quota", percent)
		}
	}
	for _, producers := range []int{1, 8} {
		b.Run(fmt.Sprint("producers=", producers), func(b *testing.B) {
			measure(b, producers, func(ctx context.Context, client *kgo.Client, bytes *atomic.Int64) {
				client.Produce(ctx, &kgo.Record{Value: value}, func(_ *kgo.Record, err error) {
					if err == nil {
						bytes.Add(int64(len(value)))
					}
				})
			})
		})
	}
	b.Run("consumer", func(b *testing.B) { // reads what the producers wrote
		measure(b, 1, func(ctx context.Context, client *kgo.Client, bytes *atomic.Int64) {
			bytes.Add(int64(client.PollFetches(ctx).NumRecords() * len(value)))
		}, kgo.ConsumeTopics("limited"), kgo.FetchMaxPartitionBytes(256<<10))
	})
}
