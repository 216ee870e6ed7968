package command

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func TestKeyGet(t *testing.T) {
	withBroker(t, filepath.Join(t.TempDir(), "data"), func(_ *rawclient.Client, addr string) {
		want := transactionTest{t, addr}.want
		want("key get t a", exitFailure, "does not exist")
		want("topic create t --partitions 1 --config retention.ms=-1", 0, "created")
		want("key get t a", exitFailure, "has dedup.by=none")
		want("topic alter t --config dedup.by=key", 0, "")
		client, _ := newClient(t, kgo.SeedBrokers(addr), kgo.DefaultProduceTopic("t"))
		at := time.UnixMilli(1700000000123)
		if err := client.ProduceSync(t.Context(), &kgo.Record{Key: []byte("a"), Timestamp: at}, &kgo.Record{Key: []byte{0, 0xff}, Timestamp: at}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		want("key get t a", 0, `^PARTITION +OFFSET +TIMESTAMP +EXPIRES IN +CONFLICTS\n0 +0 +2023-11-14T22:13:20.123Z +2[34]h\w+ +no\n$`)
		want("key get t --base64 AP8= --json", 0, `^{"partition":0,"offset":1,"ts":1700000000123,"remaining_window_ms":\d+,"has_conflicts":false}\n$`)
		want("key get t AP8= --json", exitNotFound, "^idempotency key not found in topic t")
		want("key get t --base64 *", exitUsage, "--base64")
		want("key get t", exitUsage, "expected a topic and a key")
	})
}
