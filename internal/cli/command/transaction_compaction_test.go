package command

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A segment ends with an aborted record, and an open transaction starts the next one.
func TestConsumeEndsBehindCompactedAbortedRecords(t *testing.T) {
	withBroker(t, filepath.Join(t.TempDir(), "data"), func(_ *rawclient.Client, addr string) {
		x := transactionTest{t, addr}
		x.want("transaction enable", 0, "enabled")
		x.want("topic create t --partitions 1 --config cleanup.policy=compact", 0, "created")

		begin := func(key string, bytes int) *kgo.Client {
			p, _ := newClient(t, kgo.SeedBrokers(addr), kgo.TransactionalID(key), kgo.TransactionTimeout(7*time.Minute),
				kgo.DefaultProduceTopic("t"), kgo.ProducerBatchCompression(kgo.NoCompression()))
			x.begin(p)
			x.must(p.ProduceSync(t.Context(), kgo.KeyStringRecord(key, strings.Repeat("x", bytes))).FirstErr())
			return p
		}
		x.must(begin("committed", 1).EndTransaction(t.Context(), kgo.TryCommit))
		aborted := begin("aborted", 40_000)
		begin("open", 40_000)
		x.must(aborted.EndTransaction(t.Context(), kgo.TryAbort))

		x.await("consume t -e --isolation-level read_uncommitted -f %k", "!aborted")
		x.want("consume t -e --isolation-level read_committed -f %k,", 0, "an open transaction holds.*\ncommitted,$")
	}, append(smallSegments, "log.cleaner.backoff.ms=100")...)
}
