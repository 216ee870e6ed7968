//go:build integration

package nodesim

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// atOnce allows for the round trips of a batch, but for no timeout.
const atOnce = 20 * latency

// keyScenario is a healthy cluster with a racedTopic. Partition i holds the key held[i].
type keyScenario struct {
	*drill
	t     *testing.T
	raced *raced
	held  []int64
}

func runKeyScenario(t *testing.T, configs map[string]string, replicas [][]nodeID, script func(*keyScenario)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &keyScenario{t: t, drill: &drill{cluster: startCluster(1, keepAll), d: newRNG(1), members: nodes, settings: keepAll}}
		defer s.finish(t, strings.ReplaceAll(t.Name(), "/", " "))
		s.awaitStart(nodes...)
		s.raced = s.createRaced(racedTopic, configs, replicas...)
		for partition := range int32(len(replicas)) {
			s.held = append(s.held, s.raced.store(partition, 0).value)
		}
		script(s)
		s.raced.readAll()
	})
}

// unreplicated has partition i only on node i + 1.
var unreplicated = [][]nodeID{{1}, {2}, {3}}

func (s *keyScenario) node(id nodeID) *node.Node {
	return s.machines[id].process.Load().broker.Load().Node
}

func (s *keyScenario) newKey() int64 { return s.serial.Add(1) }

// send makes one patient attempt.
func (s *keyScenario) send(to nodeID, partition int32, key int64) *op {
	producer, _ := s.newProducer(to)
	r := record{producer: producer, value: key, key: fmt.Sprint(key), padding: usualPadding(key), timeout: adminTimeout}
	return s.produce(to, s.raced.topic, partition, r)
}

func (s *keyScenario) wantAck(o *op, within time.Duration) {
	s.t.Helper()
	if !o.ok() || o.end-o.start > within {
		s.t.Errorf("%v, want an acknowledgment within %v", o, within)
	}
}

func (s *keyScenario) wantRejection(o *op, earliest, latest time.Duration) {
	s.t.Helper()
	if took := o.end - o.start; o.code != kerr.NotEnoughReplicas.Code || took < earliest || took > latest {
		s.t.Errorf("%v, want NOT_ENOUGH_REPLICAS after %v to %v", o, earliest, latest)
	}
}

// whileRacing runs f while producers send the same keys to the first partitions.
func (s *keyScenario) whileRacing(partitions int32, f func()) {
	var racers probes
	defer racers.stop()
	for partition := range partitions {
		d := s.d.fork()
		racers.clients.Go(func() { s.raced.race(d, partition, 50*time.Millisecond, func() bool { return !racers.stopped.Load() }) })
	}
	f()
}

func TestKeysAreCheckedThroughAThirdNode(t *testing.T) {
	for name, links := range map[string][]link{"both ways": both(1, 2), "one way": {{2, 1}}} {
		t.Run(name, func(t *testing.T) {
			runKeyScenario(t, topicScope, unreplicated, func(s *keyScenario) {
				s.net.set(linkFault{cut: true}, links...)
				s.send(1, 0, s.newKey()) // before the nodes notice
				pause(5 * time.Second)
				for partition, id := range nodes {
					for _, key := range append(s.held, s.newKey()) {
						s.wantAck(s.send(id, int32(partition), key), atOnce)
					}
				}
			})
		})
	}
}

func TestNewKeysAreAcceptedSoonAfterTheLastElection(t *testing.T) {
	for name, fail := range map[string]func(*keyScenario){
		"isolated": func(s *keyScenario) { s.net.set(linkFault{cut: true}, linksOf(2)...) },
		"killed":   func(s *keyScenario) { s.exit(s.machines[2].process.Load(), nil) },
		"isolated while asleep": func(s *keyScenario) {
			s.awaitSleep()
			s.net.set(linkFault{cut: true}, linksOf(2)...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runKeyScenario(t, topicScope, [][]nodeID{ledBy(1), ledBy(2), ledBy(2), ledBy(2), ledBy(3)}, func(s *keyScenario) {
				fail(s)
				var elected time.Duration
				var watcher sync.WaitGroup
				watcher.Go(func() {
					for deadline := s.now() + patienceMax; s.led(1)+s.led(3) < len(s.held) && s.now() < deadline; elected = s.now() {
						pause(latency)
					}
				})
				ack := s.send(1, 0, s.newKey())
				if watcher.Wait(); !ack.ok() || ack.end < elected || ack.end > elected+100*time.Millisecond {
					s.t.Errorf("%v, want an acknowledgment within 100 ms of the last election at %s", ack, seconds(elected))
				}
				s.t.Logf("acknowledged %v after the last election", ack.end-elected)
				s.wantAck(s.send(1, 0, s.held[1]), atOnce)
				s.net.set(linkFault{}, linksOf(2)...)
			})
		})
	}
}

// led returns the number of partitions that a node leads.
func (s *keyScenario) led(id nodeID) (count int) {
	topic, _ := s.node(id).Topics().ByName(racedTopic)
	for partition := range int32(len(topic.Partitions)) {
		if s.node(id).Leadership(topic, partition).Leader == int32(id) {
			count++
		}
	}
	return count
}

func (s *keyScenario) awaitSleep() {
	s.eventually("all replicas sleep", func() bool {
		return !slices.ContainsFunc(nodes, func(id nodeID) bool { return s.node(id).Stats().AwakeReplicas > 0 })
	})
}

func TestSleepingPartitionsReplyAtOnce(t *testing.T) {
	runKeyScenario(t, topicScope, spread(3), func(s *keyScenario) {
		for _, key := range []int64{s.newKey(), s.held[2]} {
			s.awaitSleep()
			s.wantAck(s.send(s.raced.leader(0), 0, key), atOnce)
		}
	})
}

// A reply needs no write, so only the key that waits for the disk is in doubt.
func TestHungDiskHoldsUpOnlyItsOwnKeys(t *testing.T) {
	runKeyScenario(t, topicScope, unreplicated, func(s *keyScenario) {
		s.setDiskFaults(2, errfs.Fault{Kinds: syncs, Hang: true})
		stuck := s.newKey()
		var producer sync.WaitGroup
		producer.Go(func() { s.wantAck(s.send(2, 1, stuck), adminTimeout) })
		pause(atOnce)
		// The timeout counts from the proposal of the original, so a retry does not wait again.
		s.wantRejection(s.send(1, 0, stuck), keyround.Timeout-2*atOnce, keyround.Timeout+100*time.Millisecond)
		s.wantRejection(s.send(1, 0, stuck), 0, atOnce)
		s.wantAck(s.send(1, 0, s.newKey()), atOnce)
		s.wantAck(s.send(1, 0, s.held[1]), atOnce)
		s.setDiskFaults(2)
		producer.Wait()
		s.wantAck(s.send(1, 0, stuck), atOnce)
	})
}

func TestKeysHoldWhileALeaderLeavesAHungDisk(t *testing.T) {
	runKeyScenario(t, topicScope, spread(3), func(s *keyScenario) {
		s.whileRacing(3, func() {
			s.setDiskFaults(2, errfs.Fault{Hang: true})
			s.eventually("the other nodes lead", func() bool { return s.led(1)+s.led(3) == 3 })
			for partition := range int32(3) {
				s.raced.store(partition, 0)
			}
			s.setDiskFaults(2)
		})
	})
}

func TestKeysHoldWhileLeadersThatAreTogetherFailOver(t *testing.T) {
	runKeyScenario(t, topicScope, slices.Repeat([][]nodeID{ledBy(2)}, 4), func(s *keyScenario) {
		s.whileRacing(4, func() {
			pause(time.Second)
			s.net.set(linkFault{cut: true}, linksOf(2)...)
			s.eventually("one other node leads all partitions", func() bool { return max(s.led(1), s.led(3)) == 4 })
			s.raced.store(0, 0)

			s.net.set(linkFault{}, linksOf(2)...)
			s.eventually("node 2 leads again", func() bool { return s.led(2) == 4 && s.led(1)+s.led(3) == 0 })
			s.raced.store(0, 0)
		})
	})
}

func TestUnavailablePartitionStopsOnlyNewKeys(t *testing.T) {
	for name, fail := range map[string]func(*keyScenario){
		"stopped": func(s *keyScenario) { s.stop(3) },
		"silent":  func(s *keyScenario) { s.powerOff(3, s.d.Rand) },
	} {
		t.Run(name, func(t *testing.T) {
			runKeyScenario(t, topicScope, unreplicated, func(s *keyScenario) {
				s.members = nodes[:2]
				fail(s)
				s.wantRejection(s.send(1, 0, s.newKey()), keyround.Timeout, keyround.Timeout+100*time.Millisecond)
				s.wantRejection(s.send(1, 0, s.newKey()), 0, atOnce)
				s.wantRejection(s.send(1, 0, s.held[2]), 0, atOnce)
				s.wantAck(s.send(1, 0, s.held[0]), atOnce)
				s.wantAck(s.send(1, 0, s.held[1]), atOnce)

				s.alter(racedTopic, "dedup.scope", "partition")
				meanwhile := s.newKey()
				s.wantAck(s.send(1, 0, meanwhile), atOnce)
				s.alter(racedTopic, "dedup.scope", "topic")
				s.wantRejection(s.send(1, 0, s.newKey()), 0, keyround.Timeout+100*time.Millisecond)

				s.startAll(3)
				s.awaitStart(3)
				pause(200 * time.Millisecond) // for the next probe
				s.wantAck(s.send(1, 0, s.newKey()), atOnce)
				s.wantAck(s.send(1, 0, s.held[2]), atOnce)
				s.wantAck(s.send(3, 2, meanwhile), atOnce)
			})
		})
	}
}

// The topic is deleted while a query is in flight, and the new one knows none of its keys.
func TestRecreatedTopicStoresItsKeysAgain(t *testing.T) {
	runKeyScenario(t, topicScope, unreplicated, func(s *keyScenario) {
		s.raced.readAll()
		leader := s.metadataLeader()
		from, slow := leader.next(), link{leader.next(), leader.next().next()}
		s.net.set(linkFault{delay: time.Second}, slow)
		var producer sync.WaitGroup
		producer.Go(func() { s.send(from, int32(from-1), s.newKey()) })
		pause(atOnce)
		s.deleteTopic(leader, s.raced.topic)
		producer.Wait()
		s.net.set(linkFault{}, slow)
		s.raced = s.createRaced(racedTopic, topicScope, unreplicated...)
		for _, key := range s.held {
			s.raced.store(0, key)
			s.raced.store(1, key)
		}
	})
}

// The old partitions get no batch between the two changes, so only queries tell them of either.
func TestPartitionsAddedDirectlyAfterASwitchOfScope(t *testing.T) {
	runKeyScenario(t, with(topicScope, "dedup.scope", "partition"), spread(3), func(s *keyScenario) {
		s.alter(racedTopic, "dedup.scope", "topic")
		s.addPartitions(1, racedTopic, racedPartitionsMax)
		for _, key := range append(s.held, s.newKey()) {
			for partition := range int32(racedPartitionsMax) {
				s.raced.store(racedPartitionsMax-1-partition, key)
			}
		}
	})
}

// Each move takes partition 1 away from its leader. The producer of partition 0 sees no error.
func TestKeysHoldWhileLeadersMove(t *testing.T) {
	runKeyScenario(t, topicScope, unreplicated, func(s *keyScenario) {
		s.whileRacing(3, func() {
			for _, to := range []int32{3, 1, 2} {
				s.roundtrip(1, &kmsg.AlterPartitionAssignmentsRequest{TimeoutMillis: millis(adminTimeout), Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{{
					Topic: racedTopic, Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Partition: 1, Replicas: []int32{to}}},
				}}})
				s.eventually("the partition has moved", func() bool {
					s.wantAck(s.send(1, 0, s.newKey()), 200*time.Millisecond)
					return slices.Equal(s.describeTopic(1, racedTopic).replicas[1], []nodeID{nodeID(to)})
				})
				s.wantAck(s.send(1, 0, s.held[1]), 200*time.Millisecond)
			}
		})
	})
}

func TestKeysHoldOnASingleNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sc := script{settings: drillSettings, feature: plain, scenes: []scene{{size: 1}}}
		s := &keyScenario{t: t, drill: newDrill(1, sc)}
		s.startNodes()
		s.createFirstTopics(sc)
		s.raced = s.createRaced(racedTopic, topicScope, s.anyPlacement(3)...)
		s.whileRacing(3, func() { pause(time.Second) })
		s.raced.readAll()
		if counts := s.finish(t, t.Name()); counts[copiesDropped] == 0 {
			t.Errorf("no copy was dropped: %v", counts)
		}
	})
}
