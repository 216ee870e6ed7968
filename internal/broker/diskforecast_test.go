package broker_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A topic grows by 24 MiB a day, on a disk with 100 MiB above the low-water mark.
func TestNodeWarnsDaysBeforeItsDiskIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memfs.New()
		disk.SetCapacity(102 << 20)
		settings := brokertest.Settings("wal.bytes=0", "disk.low.water.bytes=1048576", "disk.reserve.bytes=1048576")
		c := startOnPipes(t, 1, settings, func(_ int, cfg *broker.Config) { cfg.FS = disk })
		defer c.StopAll()
		client := rawclient.New(c.connect(1), rawclient.Options{})
		defer client.Close()
		topic, err := client.CreateReplicatedTopic("t", 1, 1, nil)
		if err != nil {
			t.Fatal(err)
		}

		pass(time.Minute)
		records := rawclient.Plain(make([]byte, 1<<20/60)).Bytes()
		for range 62 {
			a, err := client.Produce(rawclient.ProduceVersion, topic, 0, records)
			if err := errors.Join(err, kerr.ErrorForCode(a.Code)); err != nil {
				t.Fatal(err)
			}
			pass(time.Minute)
		}

		if log := c.logs[0].String(); strings.Count(log, "disk is filling up") != 1 || !strings.Contains(log, " topic=t topic_bytes_per_day=") {
			t.Errorf("want one warning that names the topic:\n%s", log)
		}
		wantFourDaysLeft(t, c.Broker(1).Node().DiskUsage())
	})
}

func wantFourDaysLeft(t *testing.T, usage adminapi.DiskUsage) {
	t.Helper()
	if usage.FullInMillis == nil || !usage.Filling || len(usage.Topics) == 0 {
		t.Fatalf("usage = %+v, want a filling disk", usage)
	}
	if left := time.Duration(*usage.FullInMillis) * time.Millisecond; left < 3*24*time.Hour || left > 5*24*time.Hour {
		t.Errorf("full in %v, want about 4 days", left)
	}
	if got := usage.Topics[0]; got.Topic != "t" || got.Bytes < 1<<20 || got.BytesPerDay < 23<<20 || got.BytesPerDay > 26<<20 {
		t.Errorf("largest topic = %+v, want t with 1 MiB and 24 MiB a day", got)
	}
}
