package command

import (
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func TestKeyConflicts(t *testing.T) {
	withBroker(t, filepath.Join(t.TempDir(), "data"), func(_ *rawclient.Client, addr string) {
		want := transactionTest{t, addr}.want
		want("key conflicts t", exitFailure, "does not exist")
		want("topic create t --partitions 1 --config dedup.by=key --config dedup.conflict=dead-letter", 0, "created")
		want("key conflicts t", 0, "no conflicts")
		want("key conflicts t --json", 0, "^$")
		client, _ := newClient(t, kgo.SeedBrokers(addr), kgo.DefaultProduceTopic("t"))
		for _, value := range []string{"original", "\x1b[2J\n\u202e", "\xff"} {
			if err := client.ProduceSync(t.Context(), kgo.KeyStringRecord("a", value)).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		want("key conflicts t", 0, `^RECEIVED .* VALUE\n\S+Z +0 +a +0 +0:0 +acknowledged +a +"\\x1b\[2J\\n\\u202e"\n.* "\\xff"\n$`)
		want("key conflicts t --since 24h --json", 0, `^{"position":0,.*"value":"\\u001b\[2J\\n\\u202e",.*}\n{.*"value":{"base64":"/w=="},.*}\n$`)
		want("key conflicts t --since=-1h", exitUsage, "--since")
		want("key conflicts t --since 7", exitUsage, "such as 90m")
		want("key conflicts t --since 7d", 0, "^RECEIVED")
	})
}
