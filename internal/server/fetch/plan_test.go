package fetch

import (
	"log/slog"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// A fetch response is written as PARTITION:ERROR<HIGH_WATERMARK for each partition, followed by the
// offsets of each batch. So "0:0<9[0-2][3-5] 1:6" means that partition 0 has the high watermark 9
// and returned two batches, and that partition 1 failed with error 6.

// Records committed between planning and reading are left to the next fetch. The response is also
// valid if fewer bytes are available than planned.
func TestFetchReadsNoMoreThanPlanned(t *testing.T) {
	node := fakenode.TwoPartitions()
	p := node.At("t", 0)
	env, err := request.NewEnv(request.Config{}, node, slog.New(slog.DiscardHandler), time.Now)
	if err != nil {
		t.Fatal(err)
	}
	env.Metrics = request.NewMetrics(nil)
	h := New(env)
	f := fetchCall{handler: h, version: 12, maxBytes: 1 << 20}
	f.begin(kafkatest.Fetch(12, 0, 0))
	if !f.plan(1) || f.planned != 161*4 {
		t.Fatalf("planned %d bytes, want 644", f.planned)
	}
	p.Append(kafkatest.Plain(3, ""))
	got, result := f.partitions[0].read(h, nil)
	if len(got) != 161*3 || result.HighWatermark != 12 {
		t.Errorf("read %d bytes with high watermark %d, want 483 and 12", len(got), result.HighWatermark)
	}
	p.Mu.Lock()
	p.Batches = p.Batches[1:2]
	p.Mu.Unlock()
	c := request.Call{Prefix: wire.Prefix{Key: wire.KeyFetch, Version: 12}}
	f.respond(&c)
	resp := kmsg.NewPtrFetchResponse()
	resp.Version = 12
	if err := resp.ReadFrom(c.Out[9:]); err != nil {
		t.Fatal(err)
	}
	kafkatest.WantFetched(t, resp, "0:0<12[3-5] 1:0<3[0-2]")
}
