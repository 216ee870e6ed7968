package mirror_test

import (
	"crypto/rand"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// tieredKafka is a scripted source that reads some topics from remote storage, as Kafka 3.7 does.
type tieredKafka struct {
	*kafka

	// These are guarded by the mutex of kafka.
	latencies map[string]time.Duration  // of the topics in remote storage
	onFetch   func(*kmsg.FetchResponse) // sees each response before it is sent
}

func (w *world) startTieredKafka() *tieredKafka {
	k := &tieredKafka{kafka: w.startKafka(), latencies: map[string]time.Duration{}, onFetch: func(*kmsg.FetchResponse) {}}
	k.address = w.newAddress()
	w.listen(k.address, k.serve)
	return k
}

func (k *tieredKafka) setLatency(topic string, d time.Duration) {
	k.change(func() { k.latencies[topic] = d })
}

func (k *tieredKafka) serve(conn net.Conn) {
	for call := range kafkatest.Calls(k.t, conn) {
		call.Respond(k.inSession(call.Request, k.respond))
	}
}

func (k *tieredKafka) respond(request kmsg.Request) kmsg.Response {
	// OnceMQ sends only whole batches, so a partition leaves a little of its room to the next.
	req, isFetch := request.(*kmsg.FetchRequest)
	for i := 0; isFetch && i < len(req.Topics); i++ {
		limit := &req.Topics[i].Partitions[0].PartitionMaxBytes
		*limit -= *limit / 1024
	}

	resp, delay, idle := k.responseTo(request)
	if isFetch {
		wait := time.Duration(req.MaxWaitMillis) * time.Millisecond
		if idle {
			delay = wait
		}
		delay += k.readRemotely(resp.(*kmsg.FetchResponse), wait)
	}

	k.pause(delay)
	return resp
}

// readRemotely leaves records to only the first remote partition of a response, and only if the
// fetch waits long enough. It returns the delay of the whole response.
func (k *tieredKafka) readRemotely(resp *kmsg.FetchResponse, wait time.Duration) (delay time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()

	first := true
	for _, t := range resp.Topics {
		p := &t.Partitions[0]
		latency, remote := k.latencies[t.Topic]
		if !remote || len(p.RecordBatches) == 0 {
			continue
		}

		if !first || latency > wait {
			p.RecordBatches = nil
		}
		if first {
			delay = min(latency, wait)
		}
		first = false
	}

	k.onFetch(resp)
	return delay
}

func repeated(count, size int) []string {
	return slices.Repeat([]string{strings.Repeat("x", size)}, count)
}

// Four partitions fill a response. The payments arrive with each fetch, so the test counts fetches.
func TestBacklogDoesNotStarveOtherTopics(t *testing.T) {
	for _, backlogs := range []int{4, 8} {
		t.Run(fmt.Sprint(backlogs), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startTieredKafka(), w.startSite(1)
				source.createTopic("pay")
				for i := range backlogs {
					source.createTopic(fmt.Sprint("bulk", i))
				}
				c := w.startCaughtUp(source, standby)

				const paymentsPerFetch = 50
				var fullFetches int
				var lagMax int64
				source.change(func() {
					for i := range backlogs {
						source.topics[fmt.Sprint("bulk", i)].produce(repeated(128/backlogs, 523_000)...)
					}

					pay := source.topics["pay"]
					pay.produce(repeated(paymentsPerFetch, 1000)...)
					source.onFetch = func(resp *kmsg.FetchResponse) {
						size := 0
						for _, topic := range resp.Topics {
							size += len(topic.Partitions[0].RecordBatches)
						}
						if size > 7<<20 {
							fullFetches++
							lagMax = max(lagMax, pay.End-pay.fetched)
							pay.produce(repeated(paymentsPerFetch, 1000)...)
						}
					}
				})
				c.checkpoint()
				c.checkpoint()

				// The payments start last, so they wait until each backlog has had one turn.
				allowed := int64(backlogs/4+1) * paymentsPerFetch
				source.change(func() {
					if fullFetches < 7 || lagMax > allowed {
						t.Errorf("during %d full fetches, the payments lagged by %d records; want at least 7 fetches and at most %d records",
							fullFetches, lagMax, allowed)
					}
				})
				standby.wantCopyOf(source, "pay")
			})
		})
	}
}

// A batch above a partition's limit is sent only if no earlier partition of the response has records.
func TestBusyTopicDoesNotStarveLargeBatch(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startTieredKafka(), w.startSite(1)
		for _, name := range []string{"a", "b", "c", "large"} {
			source.createTopic(name)
		}
		c := w.startCaughtUp(source, standby)

		source.setFetchDelay(100 * time.Millisecond)
		source.change(func() {
			source.onFetch = func(*kmsg.FetchResponse) { source.topics["a"].produce("x") }
		})
		w.pause(time.Second)
		source.produce("large", repeated(2, 3<<20)...)
		c.reaches("large", 0, 2)
	})
}

func TestSlowRemoteStorageIsCopiedResumedAndPromoted(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startTieredKafka(), w.startSite(1)
		topics := []string{"a", "b", "c", "d", "e", "f"}
		for _, name := range topics {
			source.createTopic(name)
			source.setLatency(name, 3*time.Second)
			source.produce(name, "1", "2")
		}

		c := w.startCaughtUp(source, standby)
		c.stop()
		wantText(t, "log", c.log.String(), `msg="source is slow to return records; reading them separately" topic=a`)

		source.produce("a", "3")
		w.startCaughtUp(source, standby)

		w.wantPromotionSucceeds(w.config(source, standby))
		standby.wantStates("")
		standby.wantCopyOf(source, topics...)
	})
}

func TestStuckRemoteStorageIsReportedAndHoldsUpNoOtherTopic(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const fault = "the broker returns no records, although the log continues"

		source, standby := w.startTieredKafka(), w.startSite(1)
		source.createTopic("archive")
		source.createTopic("pay")
		source.produce("archive", "1")
		c := w.startCaughtUp(source, standby)

		// Each payment must arrive within a long poll, and so before a slow read would time out.
		var paid int64
		pay := func() {
			for range 10 {
				source.produce("pay", "x")
				paid++
				began := time.Now()
				c.reaches("pay", 0, paid)
				if took := time.Since(began); took > 1500*time.Millisecond {
					t.Fatalf("payment %d took %v to copy", paid, took)
				}
			}
		}

		source.setLatency("archive", time.Hour)
		source.produce("archive", "2")
		pay()
		c.heldBack(fault)
		pay()
		wantText(t, "log", c.log.String(), `msg="failed to copy; retrying" topic=archive`, fault)

		// The check of the next copier must read the last copied record.
		c.stop()
		c = w.startCopier(source, standby)
		pay()
		c.heldBack(fault)
		pay()

		source.setLatency("archive", 2*time.Second)
		c.checkpoint()
		standby.wantCopyOf(source, "archive", "pay")
	})
}

func TestTopicWithManyPartitionsTakesOneTurn(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(1), w.startSite(1)
		const partitions = 24
		source.createTopic("bulk", partitions)
		source.createTopic("pay", 1)

		value := make([]byte, 900<<10)
		rand.Read(value)
		for i := range int32(2 * partitions) {
			source.produce("bulk", i%partitions, string(value))
		}
		source.produce("pay", 0, slices.Repeat([]string{string(value)}, 6)...)

		w.net.SetFault(memnet.Fault{Rate: 8 << 20}, memnet.Link{source.Addr(1), "copier"})
		c := w.startCopier(source, standby)
		c.reaches("pay", 0, 6)

		// With a turn for each partition, the payments would end last.
		if copied := c.Progress().Records; copied == 2*partitions+6 {
			t.Errorf("the payments were complete only after all %d records", copied)
		}
	})
}
