//go:build soak

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// After a rollback to the first release, a topic with values outside that release's ranges keeps its
// records although the brokers' default would delete them. A retry is deduplicated by a leader of
// the other release, whether its original was recompressed or has a format that is not accepted.
func TestRollbackAndUpgradeDeduplicateWithWideSettings(t *testing.T) {
	t.Parallel()
	released, current := buildRelease(t, brokerproc.FirstRelease), oncemq(t)
	c := startAtVersion1(t, released, brokerproc.ClusterConfig{Nodes: 3, Set: []string{
		noLeaderRebalance, "log.retention.check.interval.ms=50", "log.retention.ms=1",
	}})
	const forever = "9223372036854775807"
	wide := map[string]string{
		"retention.ms": forever, "retention.bytes": "-2", "segment.ms": forever,
		"max.message.bytes": "1000", "compression.type": "zstd", "flush.ms": "0",
	}
	p := newClusterProducer(t, c, replicatedTopic(t, c, wide))
	untimed := replicatedTopic(t, c, map[string]string{"retention.ms": "100"})
	variants := codectest.Variants()
	legacy := variants[slices.IndexFunc(variants, func(v codectest.Variant) bool { return v.Name == "lz4: legacy frame" })]
	running := current
	awaitISRs := func() {
		awaitFullISR(t, c, p.Topic)
		awaitFullISR(t, c, untimed)
	}
	write := func() (leader int) {
		leader = leaderOf(t, c, p.Topic)
		if raw := p.next(2); running == released {
			raw[1] = legacy.Compress(raw[1])
		}
		p.retry(t, min(len(p.log), 4))
		if running == current {
			expireUntimed(t, dialNode(t, c, leaderOf(t, c, untimed)), untimed)
		}
		return leader
	}
	write()
	for _, running = range []string{released, current} {
		restartAllWith(t, c, running)
		awaitISRs()
		restartWith(t, c, write(), running)
		awaitISRs()
		write()
	}
	got := mustRun(t, c.Node(0), "", "consume", p.Topic.Name, "-e")
	if n := strings.Count(got, "\n"); n != len(p.log) {
		t.Errorf("%d records, want %d", n, len(p.log))
	}
	s := &settingEnv{t: t, c: dialNode(t, c, 0)}
	for name, want := range wide {
		got := s.describedOf(kmsg.ConfigResourceTypeTopic, p.Topic.Name, name)
		s.must(got == want, "after the upgrade: %s=%s, want %s", name, got, want)
	}
}

// expireUntimed writes a record without a timestamp and waits for its deletion, which takes clock
// entries that no batch follows.
func expireUntimed(t *testing.T, c *rawclient.Client, topic rawclient.Topic) {
	t.Helper()
	b := rawclient.Plain([]byte("x"))
	b.Timestamp = -1
	stored := produce(t, c, topic, b.Bytes())
	eventually(t, func() (bool, string) {
		first, _, err := c.Offsets(topic, 0)
		return stored.Code == 0 && err == nil && first == stored.Base+1, fmt.Sprintf("%+v: log start offset %d, %v", stored, first, err)
	})
}
