//go:build containers && linux

package containers_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// startLimited starts a cluster whose nodes each have a memory limit and no swap. The test fails if
// a node has exited by its end.
func startLimited(t *testing.T, count int, limit string) (nodes []container) {
	t.Helper()
	var peers []string
	for i := range count {
		peers = append(peers, fmt.Sprint("127.0.0.1:", 9192+i))
	}
	for i, peer := range peers {
		args := []string{
			"--memory", limit, "--memory-swap", limit, "--network=host",
			"-e", fmt.Sprint("ONCEMQ_LISTEN=127.0.0.1:", 9092+i), "-e", fmt.Sprint("ONCEMQ_HTTP=127.0.0.1:", 9644+i),
		}
		if count > 1 {
			args = append(args, "-e", "ONCEMQ_PEER_LISTEN="+peer, "-e", "ONCEMQ_FOUNDERS="+strings.Join(peers, ","))
		}
		c := start(t, append(args, image)...)
		t.Cleanup(func() {
			if c.inspect(t, ".State.Running") != "true" || c.inspect(t, ".State.OOMKilled") != "false" {
				t.Errorf("node %d did not survive", i+1)
			}
		})
		nodes = append(nodes, c)
	}
	for i := range nodes {
		await(t, "readiness", func() error {
			_, err := try("", hostBinary, "node", "list", "-b", fmt.Sprint("127.0.0.1:", 9092+i))
			return err
		})
	}
	return nodes
}

// Each load runs with consumers. In a cluster, one node is paused for a part of it, and catches up.
func TestLoadStaysWithinMemoryLimit(t *testing.T) {
	for _, load := range []struct{ name, limit, topic, flags string }{
		{"many partitions", "256m", "-p 1000", ""},
		{"large batches", "256m", "-p 6", "--producers 16 --batch-size 1000KB"},
		{"many producers", "512m", "-p 1000", "--producers 32"},
		{"largest requests", "256m", "-p 400", "--batch-size 1000KB --record-size 100KB --in-flight 4000"},
		{"idempotency keys", "256m", "-p 1000 --config dedup.by=content", "--record-size 40 --producers 2"},
	} {
		for _, count := range []int{1, 3} {
			t.Run(fmt.Sprintf("%s on %d", load.name, count), func(t *testing.T) {
				nodes := startLimited(t, count, load.limit)
				run(t, "", hostBinary, strings.Fields("topic create load "+load.topic)...)
				done := make(chan error, 1)
				go func() {
					_, err := try("", hostBinary, strings.Fields("bench e2e -t load --consumers 3 --warmup 0s --timeout 3m "+load.flags)...)
					done <- err
				}()
				if count > 1 {
					// With cgroup v1, `docker pause` can fail to freeze a busy container.
					for _, signal := range []string{"STOP", "CONT"} {
						<-time.After(4 * time.Second)
						docker(t, "kill", "--signal", signal, string(nodes[2]))
					}
				}
				if err := <-done; err != nil {
					t.Error(err)
				}
			})
		}
	}
}

// The limit has room for one such batch, so the cleaner and the producer must take turns.
func TestLargestCompressedBatchesStayWithinMemoryLimit(t *testing.T) {
	startLimited(t, 1, "256m")
	run(t, "", hostBinary, "topic", "create", "load", "-p", "1", "--config", "cleanup.policy=compact", "--config", "max.compaction.lag.ms=1")
	await(t, "the removal of the first batch", func() error {
		for _, codec := range []kgo.CompressionCodec{kgo.GzipCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
			produceLargest(t, codec)
		}
		if firstBatchOffset(t) == 0 {
			return errors.New("the topic is not compacted yet")
		}
		return nil
	})
}

func produceLargest(t *testing.T, codec kgo.CompressionCodec) {
	t.Helper()
	client := kafkatest.NewFranz(t, kgo.ProducerBatchCompression(codec), kgo.ProducerBatchMaxBytes(200<<20),
		kgo.BrokerMaxWriteBytes(256<<20), kgo.AllowIdempotentProduceCancellation(), kgo.RecordDeliveryTimeout(time.Minute))
	defer client.Close()
	if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "load", Key: []byte("k"), Value: make([]byte, 127<<20)}).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

func firstBatchOffset(t *testing.T) int64 {
	t.Helper()
	client := kafkatest.NewFranz(t, kgo.ConsumeTopics("load"), kgo.FetchMaxPartitionBytes(1))
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	fetches := client.PollRecords(ctx, 1)
	if fetches.Empty() {
		t.Fatalf("fetched no record: %v", fetches.Err())
	}
	return fetches.Records()[0].Offset
}
