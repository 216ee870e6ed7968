package broker_test

import (
	"context"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// writeSecrets writes a cluster secret file with a secret for each hex digit.
func writeSecrets(t *testing.T, path, digits string) string {
	var content string
	for _, digit := range digits {
		content += strings.Repeat(string(digit), 64) + "\n"
	}
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// roll restarts one node after another with a changed configuration.
func (c *pipeCluster) roll(change func(*broker.Config)) {
	for node := 1; node <= 3; node++ {
		change(c.Config(node))
		c.Restart(node)
		pass(time.Second)
		c.wantConnected()
	}
}

func (c *pipeCluster) wantConnected() {
	c.t.Helper()
	for i, b := range c.Brokers() {
		if n := b.Node(); b.Ready() != nil || !n.Up(1) || !n.Up(2) || !n.Up(3) {
			c.t.Fatalf("node %d is not connected to all (%v):\n%s", i+1, b.Ready(), &c.logs[i])
		}
	}
}

// load produces numbered records until the returned function is called, which then checks that each
// was acknowledged and is stored once, in order.
func (c *pipeCluster) load() (check func()) {
	client := kafkatest.NewFranz(c.t, kgo.SeedBrokers(c.Addr(1), c.Addr(2)), kgo.AllowAutoTopicCreation(),
		kgo.Dialer(func(ctx context.Context, _, address string) (net.Conn, error) { return c.dial(ctx, address) }),
		kgo.ConsumeTopics("t"), kgo.MetadataMinAge(50*time.Millisecond))
	var stop atomic.Bool
	var producing sync.WaitGroup
	sent := 0
	producing.Go(func() {
		for ; !stop.Load() && c.t.Context().Err() == nil; sent++ {
			client.Produce(c.t.Context(), &kgo.Record{Topic: "t", Value: []byte(strconv.Itoa(sent))}, func(_ *kgo.Record, err error) {
				if err != nil {
					c.t.Errorf("produce: %v", err)
				}
			})
			pass(100 * time.Millisecond)
		}
	})
	c.t.Cleanup(producing.Wait)
	return func() {
		stop.Store(true)
		producing.Wait()
		ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
		defer cancel()
		if err := client.Flush(ctx); err != nil {
			c.t.Fatal(err)
		}
		for read := 0; read < sent; {
			for _, r := range client.PollFetches(ctx).Records() {
				if string(r.Value) != strconv.Itoa(read) {
					c.t.Fatalf("record %d is %s", read, r.Value)
				}
				read++
			}
			if ctx.Err() != nil {
				c.t.Fatalf("read %d of %d records", read, sent)
			}
		}
	}
}
