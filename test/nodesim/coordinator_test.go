//go:build integration

package nodesim

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// coordinatorScenario is a cluster with a single transaction coordinator, for a scripted failure.
type coordinatorScenario struct {
	*cluster
	t      *testing.T
	routes map[string]nodeID // the instance.nodes that all producers share
}

// runCoordinatorScenario runs a script on nodes with a memory limit, or with none if that is 0.
func runCoordinatorScenario(t *testing.T, memory int64, script func(coordinatorScenario)) {
	synctest.Test(t, func(t *testing.T) {
		s := coordinatorScenario{cluster: newCluster(1), t: t, routes: map[string]nodeID{}}
		defer s.finish(t, strings.ReplaceAll(t.Name(), "/", " "))

		s.overrides = map[string]string{
			"transaction.state.log.num.partitions": "1",
			"log.message.timestamp.after.max.ms":   formatRetention(365 * day), // for a wrong clock
		}
		for id := nodeID(1); id <= 3; id++ {
			s.machines[id].configure = func(cfg *node.Config) { cfg.Memory.Limit = memory }
			s.start(id, keepAll)
		}

		s.awaitCoordinator(busyGroups[0])
		s.create(countedTopic, []nodeID{1, 2, 3}, []nodeID{2, 3, 1})
		s.enableTransactions()
		script(s)
	})
}

func (s coordinatorScenario) require(ok bool, what string) {
	s.t.Helper()
	if !ok {
		s.t.Fatalf("at %v: failed to %s", s.now(), what)
	}
}

func (s coordinatorScenario) create(topic string, replicas ...[]nodeID) {
	spec := topicSpec{retention: forever, extraAge: time.Hour, replicas: replicas}
	s.require(s.createTopicAs(1, topic, spec).ok(), "create "+topic)
}

// producer initializes an old client.
func (s coordinatorScenario) producer(name string, timeout time.Duration) *instance {
	s.t.Helper()
	k := &counter{workload: &workload{cluster: s.cluster}, name: name, old: true}
	p := &instance{counter: k, nodes: s.routes}

	req := &kmsg.InitProducerIDRequest{
		Version: 4, TransactionalID: &name, TransactionTimeoutMillis: millis(timeout), ProducerID: -1, ProducerEpoch: -1,
	}
	ok := untilAccepted(p, "transaction", req, func(r *kmsg.InitProducerIDResponse) int16 {
		p.id, p.epoch = r.ProducerID, r.ProducerEpoch
		return r.ErrorCode
	})
	s.require(ok, fmt.Sprintf("initialize %.20s", name))
	return p
}

// describe returns the state of a producer's transactional ID, and its coordinator.
func (s coordinatorScenario) describe(p *instance) (state string, coordinator nodeID) {
	s.t.Helper()
	req := &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{p.name}}
	ok := untilAccepted(p, "transaction", req, func(r *kmsg.DescribeTransactionsResponse) int16 {
		described := r.TransactionStates[0]
		state = described.State
		for _, topic := range described.Topics {
			state += " " + topic.Topic
		}
		return described.ErrorCode
	})
	s.require(ok, "describe "+p.name)
	return state, p.nodes["transaction"]
}

// write adds the first partition of a topic to a producer's transaction, and writes the producer's
// first record there.
func (s coordinatorScenario) write(p *instance, topic string) {
	s.t.Helper()
	req := &kmsg.AddPartitionsToTxnRequest{
		Version: 3, TransactionalID: p.name, ProducerID: p.id, ProducerEpoch: p.epoch,
		Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: topic, Partitions: []int32{0}}},
	}
	code := func(r *kmsg.AddPartitionsToTxnResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode }
	s.require(untilAccepted(p, "transaction", req, code), "add "+topic)

	b := rawclient.Idempotent(batch.ProducerID(p.id), batch.Epoch(p.epoch), 0, []byte("1"))
	b.Timestamp = time.Now().UnixMilli()
	raw := b.Bytes()
	raw[rawclient.FieldAttributes+1] |= 1 << 4 // transactional
	rawclient.Seal(raw)

	produce := rawclient.ProduceRequest(11, rawclient.Topic{Name: topic}, 0, raw)
	produce.TransactionID = &p.name
	produced := func(r *kmsg.ProduceResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode }
	s.require(untilAccepted(p, topic, produce, produced), "write to "+topic)
}

// stable reports whether a read_committed consumer reaches the end of the log.
func (s coordinatorScenario) stable() bool {
	return s.readCounters(1, 0) != nil || s.readCounters(2, 0) != nil || s.readCounters(3, 0) != nil
}

// A transaction on healthy partitions ends although the coordinator has died together with the only
// replica of a participant of the transaction before it.
func TestTransactionOutlivesParticipantOfTheLastOne(t *testing.T) {
	for name, end := range map[string]func(coordinatorScenario, *instance){
		"timeout": func(coordinatorScenario, *instance) { pause(30 * time.Second) },
		"abort":   func(s coordinatorScenario, p *instance) { s.producer(p.name, time.Minute) },
	} {
		t.Run(name, func(t *testing.T) {
			runCoordinatorScenario(t, 0, func(s coordinatorScenario) {
				p := s.producer("billing", 20*time.Second)
				_, coordinator := s.describe(p)
				s.create("lone", []nodeID{coordinator})
				s.write(p, "lone")

				// The slow disk lets the next transaction arrive before the marker is written.
				s.setDiskFaults(coordinator, errfs.Fault{Delay: 10 * time.Millisecond})
				s.require(p.end(true), "commit")
				s.write(p, countedTopic)

				s.powerOff(coordinator, newRNG(1).Rand)
				pause(5 * time.Second)

				end(s, p)
				s.require(s.stable(), "end the second transaction")
			})
		})
	}
}

// The producer's attempts to go on do not hide the partition that its last transaction waits for.
func TestStalledTransactionNamesItsPartition(t *testing.T) {
	runCoordinatorScenario(t, 0, func(s coordinatorScenario) {
		p := s.producer("billing", time.Minute)
		_, coordinator := s.describe(p)
		victim := coordinator%3 + 1
		s.create("lone", []nodeID{victim})
		s.write(p, "lone")
		s.require(p.write(1), "write")

		s.stop(victim)
		s.require(p.end(true), "commit")
		s.require(!p.add(), "hold back the next transaction")
		if state, _ := s.describe(p); state != "PrepareCommit lone" {
			s.t.Errorf("state = %s, want PrepareCommit lone", state)
		}

		s.start(victim, keepAll)
		s.require(p.write(2) && p.end(true), "go on")
	})
}

// A transaction times out neither early nor much later, although its coordinator restarts more often
// than that and the clock of any one node is wrong.
func TestTransactionTimesOutAcrossRestarts(t *testing.T) {
	for _, skew := range []time.Duration{day, -day} {
		for wrong := nodeID(1); wrong <= 3; wrong++ {
			t.Run(fmt.Sprint(wrong, " ", skew), func(t *testing.T) {
				runCoordinatorScenario(t, 0, func(s coordinatorScenario) {
					s.stepClock(wrong, skew)
					p := s.producer("billing", 20*time.Second)
					began := s.now()
					s.require(p.write(1), "write")

					for _, at := range []time.Duration{12 * time.Second, 24 * time.Second} {
						pause(began + at - s.now())
						_, coordinator := s.describe(p)
						s.stop(coordinator)
						s.start(coordinator, keepAll)

						pause(5 * time.Second)
						if age, ended := s.now()-began, s.stable(); ended != (age > 20*time.Second) {
							s.t.Errorf("after %v of a timeout of 20s: ended = %t", age, ended)
						}
					}
				})
			})
		}
	}
}

func TestTransactionTimeoutCountsAnOutage(t *testing.T) {
	runCoordinatorScenario(t, 0, func(s coordinatorScenario) {
		s.require(s.producer("billing", time.Minute).write(1), "write")
		for id := nodeID(1); id <= 3; id++ {
			s.powerOff(id, newRNG(1).Rand)
		}

		pause(2 * time.Minute)
		for id := nodeID(1); id <= 3; id++ {
			s.start(id, keepAll)
		}

		pause(15 * time.Second)
		s.stable() // replaces the broken connections
		s.require(s.stable(), "abort the transaction")
	})
}

// New transactional IDs displace the oldest finished ones, whose zombies stay fenced.
func TestFullCoordinatorEvictsFinishedIDs(t *testing.T) {
	// The IDs are long, so that few of them fill the coordinator.
	padding := strings.Repeat("x", 32_000)
	runCoordinatorScenario(t, 64<<20, func(s coordinatorScenario) {
		open := s.producer("open", time.Hour)
		s.require(open.write(1), "write")
		zombie := s.producer("idle", time.Hour)
		s.producer(zombie.name, time.Hour)

		for i := range 150 {
			s.producer(fmt.Sprint(i, padding), time.Hour)
		}

		_, coordinator := s.describe(open)
		s.stop(coordinator)
		s.require(open.end(true), "commit the oldest transaction")

		_, coordinator = s.describe(open)
		resp, _ := s.roundtrip(coordinator, &kmsg.InitProducerIDRequest{
			Version: 4, TransactionalID: &zombie.name, TransactionTimeoutMillis: 1000, ProducerID: zombie.id, ProducerEpoch: zombie.epoch,
		})
		r, ok := resp.(*kmsg.InitProducerIDResponse)
		s.require(ok && r.ErrorCode == kerr.ProducerFenced.Code, "fence the zombie")
		s.require(s.producer(zombie.name, time.Hour).epoch == 0, "evict the oldest finished ID")
	})
}
