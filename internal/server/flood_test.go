//go:build integration

package server_test

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// perConnectionBytes is what a connection may cost outside the budgets: two goroutines, small
// buffers at both ends, and its unmetered response and decoded request.
const perConnectionBytes = 20<<10 + 2*request.UnmeteredBytes

// liveHeapBytes returns the heap size after garbage collection.
func liveHeapBytes() int64 {
	var m runtime.MemStats
	for range 3 { // pooled buffers survive two cycles
		runtime.GC()
	}
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// floodCase is many misbehaving clients that send the same bytes, and one well-behaved client.
type floodCase struct {
	name    string
	clients int
	budget  int64 // limit of each budget
	kinds   int64 // number of budgets that the flood uses
	hostile []byte
	good    kmsg.Request
	within  time.Duration // virtual time in which the good client gets its response
}

func (x floodCase) run(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	node.At("t", 0).Append(kafkatest.Plain(1, strings.Repeat("x", 1<<20-batch.HeaderSize)))
	node.AddTopic("wide", 5000)
	h := servertest.Start(t, server.Config{QueuedRequestBytesMax: x.budget, ConnectionIdleMax: -1}, node)
	defer h.Stop()
	kinds := &h.Server.Budgets
	for _, b := range []*memlimit.Budget{&kinds.ProducePartitions, &kinds.Requests, &kinds.Decoded, &kinds.DecodedLarge, &kinds.Responses, &kinds.ResponsesLarge} {
		b.SetLimit(x.budget)
	}
	before := liveHeapBytes()
	defer flood(h, x.clients/5, x.hostile)()
	good := h.Client()
	defer good.Close()
	began := time.Now()
	good.Send(x.good)
	synctest.Wait()
	defer flood(h, x.clients-x.clients/5, x.hostile)()
	held := liveHeapBytes() - before
	good.Receive()
	took := time.Since(began)
	limit := x.kinds*x.budget + int64(x.clients)*perConnectionBytes
	t.Logf("%s: %d clients hold %d KiB of at most %d; the good client waited %v", x.name, x.clients, held>>10, limit>>10, took)
	if held > limit {
		t.Errorf("%s: %d bytes held, want at most %d", x.name, held, limit)
	}
	if took > x.within {
		t.Errorf("%s: the good client waited %v, longer than allowed", x.name, took)
	}
}

// Clients that send partial requests or never read responses hold limited memory, and well-behaved
// clients are still served.
func TestFloodsHoldLimitedMemory(t *testing.T) {
	const large, rounds = 1 << 20, 30 * time.Second
	produce := kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, strings.Repeat("x", large-batch.HeaderSize)))
	larger := kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, strings.Repeat("x", 5*large)))
	fetch := kafkatest.Fetch(12, 0)
	fetch.MaxBytes, fetch.Topics[0].Partitions[0].PartitionMaxBytes = large, large
	wide := kafkatest.Metadata(9, "wide")
	creations := kafkatest.CreateTopics(7, nil)
	creations.ValidateOnly = true
	for i := range 300 {
		topic := creations.Topics[0]
		topic.Topic = fmt.Sprintf("creation-%d", i)
		creations.Topics = append(creations.Topics, topic)
	}
	rejected := kafkatest.ProduceOne(9, -1, nil)
	rejected.Topics[0].Partitions = make([]kmsg.ProduceRequestTopicPartition, 500)
	idle := kafkatest.Fetch(4, slices.Repeat([]int64{1}, 4000)...) // the log end offset, 4000 times
	for i := range idle.Topics[0].Partitions {
		idle.Topics[0].Partitions[i].Partition = 0
	}
	waiting := *idle
	waiting.MaxWaitMillis = 300_000
	largest := kafkatest.Fetch(4, make([]int64, 32_000)...)
	for _, x := range []floodCase{
		{"half a produce", 500, 48 << 20, 1, kafkatest.Frame(produce, 1)[:large/2], produce, rounds},
		{"the head of a produce", 500, 48 << 20, 1, kafkatest.Frame(produce, 1)[:12], produce, rounds},
		{"much announced, little sent", 100, 48 << 20, 1, append([]byte{5}, kafkatest.Frame(produce, 1)[1:large/4]...), larger, rounds},
		{"much announced, little sent, with a small good request", 200, 48 << 20, 1, append([]byte{5}, kafkatest.Frame(produce, 1)[1:large/4]...), produce, 0},
		{"half a large produce", 40, 48 << 20, 1, kafkatest.Frame(larger, 1)[:3*large], larger, rounds},
		{"unread fetch responses", 500, 24 << 20, 1, kafkatest.Frame(fetch, 1), fetch, rounds},
		{"half a fetch", 150, 8 << 20, 1, kafkatest.Frame(largest, 1)[:400_000], idle, rounds},
		{"metadata", 150, 8 << 20, 1, kafkatest.Frame(wide, 1), wide, rounds},
		{"creations", 150, 8 << 20, 1, kafkatest.Frame(creations, 1), creations, rounds},
		{"rejections", 150, 8 << 20, 1, slices.Repeat(kafkatest.Frame(rejected, 1), 3), rejected, rounds},
		{"long polls", 150, 8 << 20, 3, kafkatest.Frame(&waiting, 1), idle, rounds},
	} {
		synctest.Test(t, x.run)
	}
}
