package sharefetch_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// The waits of the handler.
const (
	shortWait     = 50 * time.Millisecond
	stragglerWait = time.Second
	commitWait    = 4 * time.Second
	cacheTime     = 10 * time.Second
)

// elapse advances the virtual time of the caller's synctest bubble, and waits for what is then due.
func elapse(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// harness is a server whose topic t has three empty partitions.
type harness struct {
	*servertest.Harness
	t      *testing.T
	queues []*queue
}

func run(t *testing.T, f func(*testing.T, *harness)) { runWith(t, server.Config{}, f) }

// runWith also checks that the server holds no memory after f.
func runWith(t *testing.T, config server.Config, f func(*testing.T, *harness)) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddBroker(8, "r8")
		node.AddTopic("t", 3)

		h := &harness{t: t}
		for i := range int32(3) {
			h.queues = append(h.queues, newQueue(node, node.At("t", i)))
		}
		h.Harness = servertest.Start(t, config, node)
		defer h.Stop()
		synctest.Wait()

		f(t, h)
		synctest.Wait()
		h.WantNoLog()
		if b := &h.Server.Budgets; b.ShareReads.Reserved()+b.Responses.Reserved()+b.Decoded.Reserved() != 0 {
			t.Error("memory is still reserved")
		}
	})
}

// member returns a member of group g with a connection of its own.
func (h *harness) member(id string) *member {
	c := h.Client()
	h.t.Cleanup(c.Close)
	return newMember(c, kafkatest.TopicID("t"), id)
}

// produce appends batches with the given numbers of records.
func (h *harness) produce(partition int, records ...int32) {
	for _, n := range records {
		h.queues[partition].Append(kafkatest.Plain(n, ""))
	}
	synctest.Wait()
}

// produceBatches appends to partition 0.
func (h *harness) produceBatches(batches ...[]byte) {
	for _, b := range batches {
		h.queues[0].Append(b)
	}
	synctest.Wait()
}

func plainRecord() []byte { return kafkatest.Plain(1, "") }

// recordOf returns a batch with one record in the producer's transaction.
func recordOf(producer batch.ProducerID) []byte {
	return kafkatest.Transactional(kafkatest.Batch(producer, 0, 0, 1, ""))
}

func commitOf(producer batch.ProducerID) []byte {
	b, _ := batch.NewMarker(producer, 0, true, 1, 1000)
	return b
}

func abortOf(producer batch.ProducerID) []byte {
	b, _ := batch.NewMarker(producer, 0, false, 1, 1000)
	return b
}

func (h *harness) execute(c metadata.Command) {
	h.t.Helper()
	if err := h.Node.Execute(h.t.Context(), c); err != nil {
		h.t.Fatal(err)
	}
}

// configure changes a setting of group g.
func (h *harness) configure(name, value string) {
	h.t.Helper()
	h.execute(&metadata.AlterGroup{Group: "g", Change: metadata.Change{Set: metadata.Settings{name: value}}})
}

func (h *harness) onRefresh(f func() error) {
	h.Node.Mu.Lock()
	defer h.Node.Mu.Unlock()
	h.Node.RefreshFunc = f
}

func (h *harness) setCommitTime(partition int, d time.Duration) {
	q := h.queues[partition]
	q.do(func() { q.commitTime = d })
}

func (h *harness) wantLocks(partition int, want int64) {
	h.t.Helper()
	if got := h.queues[partition].locks(); got != want {
		h.t.Errorf("partition %d has %d locks, want %d", partition, got, want)
	}
}
