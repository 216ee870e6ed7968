package broker_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// On a disk of 512 MiB the default low-water mark is 25.6 MiB and the floor 6.4 MiB.
const (
	smallDiskBytes = 512 << 20
	belowLowWater  = 20 << 20
	belowFloor     = 6 << 20
)

// pass advances the bubble's virtual time.
func pass(d time.Duration) { time.Sleep(d) }

// smallDisk is an in-memory disk that reports a size of smallDiskBytes, most of which other
// programs use.
type smallDisk struct{ *memfs.FS }

func (d smallDisk) Space(dir string) (free, total int64, err error) {
	free, _, err = d.FS.Space(dir)
	return free, smallDiskBytes, err
}

// smallCluster runs brokers on small disks in virtual time. Its topic "t" has one record, and its
// only consumer group is "g".
type smallCluster struct {
	*pipeCluster
	disks   []smallDisk
	clients []*rawclient.Client
	topic   rawclient.Topic
}

func onSmallDisks(t *testing.T, nodes int, test func(t *testing.T, c *smallCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &smallCluster{}
		for range nodes {
			c.disks = append(c.disks, smallDisk{memfs.New()})
			c.disks[len(c.disks)-1].SetCapacity(smallDiskBytes)
		}
		c.pipeCluster = startOnPipes(t, nodes, func(node int, cfg *broker.Config) {
			cfg.FS = c.disks[node-1]
			cfg.Settings["offsets.topic.num.partitions"] = "2"

			// The tests are about the defaults that a broker derives from the size of its disk.
			delete(cfg.Settings, "disk.low.water.bytes")
			delete(cfg.Settings, "wal.bytes")
		})
		c.connectClients()
		defer c.stop()

		var err error
		if c.topic, err = c.clients[0].CreateReplicatedTopic("t", 1, int16(nodes), map[string]string{"retention.ms": "-1"}); err != nil {
			t.Fatal(err)
		}
		c.onSomeNode("produce", func(client *rawclient.Client) error { return c.produce(client) })
		test(t, c)
	})
}

func (c *smallCluster) connectClients() {
	for i := range c.disks {
		c.clients = append(c.clients, rawclient.New(c.connect(i+1), rawclient.Options{}))
	}
}

func (c *smallCluster) stop() {
	for _, client := range c.clients {
		client.Close()
	}
	c.clients = nil
	c.StopAll()
}

func (c *smallCluster) start() {
	for i := range c.disks {
		c.Restart(i + 1)
	}
	c.connectClients()
}

func (c *smallCluster) free(node int) int64 {
	free, _, err := c.disks[node].Space("/")
	if err != nil {
		c.t.Fatal(err)
	}
	return free
}

// setFree sets the free bytes of each disk and waits until the nodes have noticed.
func (c *smallCluster) setFree(bytes ...int64) {
	synctest.Wait() // for WAL files that are being prepared
	for i, d := range c.disks {
		free, capacity, err := d.FS.Space("/")
		if err != nil {
			c.t.Fatal(err)
		}
		d.SetCapacity(capacity - free + bytes[i%len(bytes)])
	}
	pass(time.Second)
}

// onSomeNode retries a request on all nodes until one serves it, and returns that node.
func (c *smallCluster) onSomeNode(what string, request func(*rawclient.Client) error) int {
	c.t.Helper()
	var errs []error
	for range 50 {
		errs = nil
		for i, client := range c.clients {
			err := request(client)
			if err == nil {
				return i
			}
			errs = append(errs, err)
		}
		pass(200 * time.Millisecond)
	}
	c.t.Fatalf("%s: %v", what, errs)
	return 0
}

func (c *smallCluster) produce(client *rawclient.Client) error {
	a, err := client.Produce(rawclient.ProduceVersion, c.topic, 0, rawclient.Plain([]byte("payment")).Bytes())
	return errors.Join(err, kerr.ErrorForCode(a.Code))
}

func answer[R kmsg.Response](t *testing.T, client *rawclient.Client, req kmsg.Request) R {
	t.Helper()
	resp, err := rawclient.Roundtrip[R](client, req)
	if err != nil {
		t.Fatal(err)
	}
	return resp
}

// groupMember is the only member of "g".
type groupMember struct {
	*smallCluster
	id         string
	generation int32
}

func (m *groupMember) join(client *rawclient.Client) error {
	found := answer[*kmsg.FindCoordinatorResponse](m.t, client, &kmsg.FindCoordinatorRequest{Version: 2, CoordinatorKey: "g"})
	if found.ErrorCode != 0 {
		return fmt.Errorf("FindCoordinator: %s", *found.ErrorMessage)
	}
	joined := answer[*kmsg.JoinGroupResponse](m.t, client, &kmsg.JoinGroupRequest{
		Version: 3, Group: "g", MemberID: m.id, SessionTimeoutMillis: 600_000, RebalanceTimeoutMillis: 10_000,
		ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}},
	})
	if joined.ErrorCode != 0 {
		return kerr.ErrorForCode(joined.ErrorCode)
	}
	m.id, m.generation = joined.MemberID, joined.Generation
	return kerr.ErrorForCode(answer[*kmsg.SyncGroupResponse](m.t, client, &kmsg.SyncGroupRequest{
		Group: "g", MemberID: m.id, Generation: m.generation,
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: m.id, MemberAssignment: []byte("t")}},
	}).ErrorCode)
}

// commit commits an offset the given number of times, each with 4 KB of metadata.
func (m *groupMember) commit(client *rawclient.Client, offset int64, times int) error {
	topic := kmsg.OffsetCommitRequestTopic{Topic: "t"}
	metadata := strings.Repeat("m", 4000)
	for range times {
		topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{Offset: offset, Metadata: &metadata})
	}
	return kerr.ErrorForCode(answer[*kmsg.OffsetCommitResponse](m.t, client, &kmsg.OffsetCommitRequest{
		Version: 5, Group: "g", MemberID: m.id, Generation: m.generation, Topics: []kmsg.OffsetCommitRequestTopic{topic},
	}).Topics[0].Partitions[0].ErrorCode)
}

func (m *groupMember) wantCommitted(want int64) {
	m.t.Helper()
	m.onSomeNode("OffsetFetch", func(client *rawclient.Client) error {
		resp := answer[*kmsg.OffsetFetchResponse](m.t, client, &kmsg.OffsetFetchRequest{Version: 2, Group: "g"})
		if resp.ErrorCode == 0 && (len(resp.Topics) != 1 || resp.Topics[0].Partitions[0].Offset != want) {
			m.t.Fatalf("committed offsets = %.200s, want %d", fmt.Sprint(resp.Topics), want)
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
}

// consume joins, reads the topic and commits offset. It returns the coordinator.
func (m *groupMember) consume(offset int64) int {
	m.t.Helper()
	m.onSomeNode("join", m.join)
	m.onSomeNode("read", func(client *rawclient.Client) error {
		batches, _, err := client.ReadLog(rawclient.FetchVersion, m.topic, 0)
		if err == nil && len(batches) != 1 {
			m.t.Fatalf("read %d batches, want 1", len(batches))
		}
		return err
	})
	coordinator := m.onSomeNode("commit", func(client *rawclient.Client) error { return m.commit(client, offset, 1) })
	m.wantCommitted(offset)
	return coordinator
}

func TestFirstConsumerGroupWorksBelowLowWaterMark(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			onSmallDisks(t, nodes, func(t *testing.T, c *smallCluster) {
				c.setFree(belowLowWater)
				m := &groupMember{smallCluster: c}
				m.consume(1)
				c.stop()
				c.setFree(belowLowWater) // the stop has removed the WAL
				c.start()
				m.wantCommitted(1)
				m.consume(2)
				c.onSomeNode("produce", func(client *rawclient.Client) error {
					if err := c.produce(client); !errors.Is(err, kerr.KafkaStorageError) {
						return fmt.Errorf("got %w, want KAFKA_STORAGE_ERROR", err)
					}
					return nil
				})
			})
		})
	}
}

func TestConsumerGroupsStopWritingAtTheFloor(t *testing.T) {
	onSmallDisks(t, 1, func(t *testing.T, c *smallCluster) {
		m, client := &groupMember{smallCluster: c}, c.clients[0]
		c.setFree(belowFloor)
		if err := m.join(client); err == nil || !strings.Contains(err.Error(), "disk is full") {
			t.Fatalf("first join = %v, want FindCoordinator to report the full disk", err)
		}
		c.setFree(belowLowWater)
		m.consume(1)

		c.setFree(belowFloor)
		for what, err := range map[string]error{"commit": m.commit(client, 2, 1), "join": m.join(client)} {
			if !errors.Is(err, kerr.CoordinatorNotAvailable) {
				t.Errorf("%s = %v, want COORDINATOR_NOT_AVAILABLE", what, err)
			}
		}
		heartbeat := &kmsg.HeartbeatRequest{Group: "g", MemberID: m.id, Generation: m.generation}
		if code := answer[*kmsg.HeartbeatResponse](t, client, heartbeat).ErrorCode; code != 0 {
			t.Errorf("heartbeat: code = %d, want 0", code)
		}
		m.wantCommitted(1)

		// No time passes, so the disk is not measured between these commits.
		c.setFree(8 << 20)
		for range 20 {
			_ = m.commit(client, 2, 100)
		}
		if err := m.commit(client, 2, 100); !errors.Is(err, kerr.CoordinatorNotAvailable) || c.free(0) < 5<<20 {
			t.Errorf("after a burst: commit = %v with %d bytes free, want COORDINATOR_NOT_AVAILABLE near the floor", err, c.free(0))
		}
		if _, err := client.DeleteRecords(c.topic, 0, 0); err != nil {
			t.Errorf("DeleteRecords: %v", err)
		}

		c.setFree(belowLowWater)
		m.consume(3)
	})
}

func TestCoordinatorLeavesNodeBelowTheFloor(t *testing.T) {
	onSmallDisks(t, 3, func(t *testing.T, c *smallCluster) {
		free := []int64{belowLowWater, belowLowWater, belowLowWater}
		c.setFree(free...)
		m := &groupMember{smallCluster: c}
		first := m.consume(1)
		free[first] = belowFloor
		c.setFree(free...)
		if second := m.consume(2); second == first {
			t.Errorf("node %d still coordinates the group", first+1)
		}
	})
}
