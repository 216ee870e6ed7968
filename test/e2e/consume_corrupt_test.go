//go:build integration

package e2e

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokershim"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func TestConsumeNamesAStorageError(t *testing.T) {
	t.Parallel()
	addr := shimmed(t, brokershim.OnFetched(func(p *kmsg.FetchResponseTopicPartition) {
		p.ErrorCode, p.RecordBatches = kerr.KafkaStorageError.Code, nil
	}))
	c, err := rawclient.Dial(addr, rawclient.Options{Timeout: waitTimeout})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	topic := freshName()
	if _, err := rawtest.CreateTopic(c, topic, 1); err != nil {
		t.Fatal(err)
	}
	produce := exec.CommandContext(t.Context(), oncemq(t), "produce", topic, "-b", addr)
	produce.Stdin = strings.NewReader("a\n")
	if out, err := produce.CombinedOutput(); err != nil {
		t.Fatalf("produce: %v: %s", err, out)
	}
	startTool(t, "consume", addr, topic+" -e").finish(exitFailure, topic+"/0 is corrupt or offline at offset 0",
		`for 3s; still waiting for `+topic+`/0 \(offsets 0 to 0\): KAFKA_STORAGE_ERROR \(56\)`)
}
