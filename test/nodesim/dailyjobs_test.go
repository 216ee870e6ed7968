//go:build integration

package nodesim

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The topics that last for the whole run. Each has one partition.
const (
	eventsTopic   = "events"   // a record of a new producer and one in a transaction, every day
	paymentsTopic = "payments" // new idempotency keys, and a share group
	accountsTopic = "accounts" // compacted, with record keys that come and go
)

// slowTopics get a record every slowEvery days, and their leaders restart in between. Only the records
// of slowIdempotent have a producer ID, because producers make a partition save its log time.
var slowTopics = map[string][]nodeID{"slow-1": {1}, "slow-3": {1, 2, 3}, slowIdempotent: {2, 1}}

const slowIdempotent = "slow-idempotent"

const (
	slowEvery = 4
	// namesLast is the number of days after which a job deletes what it has created.
	namesLast = 3
	// tenants have quotas, which the monthly job sets again. Within the baseline, these commands fill
	// the controller's history, which has a fixed size.
	tenants = 1500
)

// writtenRecord is an acknowledged record, and the cluster's age when it was sent.
type writtenRecord struct {
	offset int64
	at     time.Duration
}

// named returns the name that a job uses on a day. All have the same length.
func named(kind string, day int) string { return fmt.Sprintf("%s-%05d", kind, day) }

func (y *years) setUpJobs() {
	y.enableTransactions()
	y.awaitCoordinator("workers")

	y.create(eventsTopic, nodes, nil)
	y.create(paymentsTopic, []nodeID{2, 3, 1}, map[string]string{"dedup.by": "header", "dedup.window.ms": fmt.Sprint(day.Milliseconds())})
	y.create(accountsTopic, []nodeID{1, 3, 2}, map[string]string{"cleanup.policy": "compact"})
	for _, name := range slices.Sorted(maps.Keys(slowTopics)) {
		y.create(name, slowTopics[name], nil)
	}
	y.configureGroup("workers", "share.auto.offset.reset", new("earliest"))
}

// runMonthlyJobs sets all quotas to the values that they have, one command for each, as an operator
// of Kubernetes does. Users change only once a year, because that makes the metadata log start anew.
func (y *years) runMonthlyJobs(month int) {
	for tenant := range tenants {
		y.setQuota(named("tenant", tenant), 1<<20)
	}

	if month%12 != 1 {
		return
	}
	code := func(r *kmsg.AlterUserSCRAMCredentialsResponse) int16 {
		return orIgnored(r.Results[0].ErrorCode, kerr.ResourceNotFound)
	}
	for i := range 20 {
		ask(y, kafkatest.SetPassword(named("user", month*100+i), "password", scram.SHA256), code)
		ask(y, &kmsg.AlterUserSCRAMCredentialsRequest{Deletions: []kmsg.AlterUserSCRAMCredentialsRequestDeletion{
			{Name: named("user", (month-12)*100+i), Mechanism: int8(scram.SHA256)},
		}}, code)
	}
}

// runDailyJobs uses a new name of every kind. The jobs delete the names that never expire, and
// leave all others behind.
func (y *years) runDailyJobs() {
	producer := y.initProducer(nil)
	y.write(eventsTopic, record{producer: producer.producer})
	y.write(paymentsTopic, record{producer: producer.producer, key: named("payment", y.today)})
	y.write(accountsTopic, record{producer: producer.producer, key: named("account", y.today)})
	if y.today%slowEvery == 0 {
		for _, name := range slices.Sorted(maps.Keys(slowTopics)) {
			r := record{producer: -1, epoch: -1, sequence: -1}
			if name == slowIdempotent {
				r = producer
			}
			y.write(name, r)
		}
	}

	y.create(named("report", y.today), []nodeID{nodeID(1 + y.today%3), nodeID(1 + (y.today+1)%3)}, nil)
	y.write(named("report", y.today), record{producer: producer.producer})
	y.change(&metadata.CreateACLs{ACLs: dailyACLs(y.today)})
	y.setQuota(named("job", y.today), 1<<20)

	y.transact()
	y.joinGroups()
	y.growReports()
	y.configureGroup(named("queue", y.today), "share.auto.offset.reset", new("earliest"))
	y.workOn(named("queue", y.today))
	y.workOn("workers")

	if old := y.today - namesLast; old >= 0 {
		y.write(accountsTopic, record{producer: producer.producer, sequence: 1, key: named("account", old), tombstone: true})
		y.deleteNames(old)
	}
}

func (y *years) deleteNames(day int) {
	report := named("report", day)
	ask(y, &kmsg.DeleteTopicsRequest{Version: 5, TimeoutMillis: millis(adminTimeout), TopicNames: []string{report}},
		func(r *kmsg.DeleteTopicsResponse) int16 {
			return orIgnored(r.Topics[0].ErrorCode, kerr.UnknownTopicOrPartition)
		})
	delete(y.ids, report)
	delete(y.written, report)

	y.change(&metadata.DeleteACLs{ACLs: dailyACLs(day)})
	y.setQuota(named("job", day), 0)

	ask(y, &kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{named("queue", day)}},
		func(r *kmsg.DeleteGroupsResponse) int16 {
			return orIgnored(r.Groups[0].ErrorCode, kerr.GroupIDNotFound)
		})
	y.configureGroup(named("queue", day), "share.auto.offset.reset", nil)
}

func dailyACLs(day int) []acl.ACL {
	return []acl.ACL{allow(security.Principal("User:"+named("job", day)), acl.Read, acl.Topic(named("report", day)))}
}

func (y *years) create(name string, replicas []nodeID, configs map[string]string) {
	topic := kmsg.CreateTopicsRequestTopic{
		Topic: name, NumPartitions: -1, ReplicationFactor: -1,
		ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: convert[int32](replicas)}},
	}
	for key, value := range configs {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: &value})
	}

	req := &kmsg.CreateTopicsRequest{Version: 7, TimeoutMillis: millis(adminTimeout), Topics: []kmsg.CreateTopicsRequestTopic{topic}}
	ask(y, req, func(r *kmsg.CreateTopicsResponse) int16 {
		y.ids[name] = r.Topics[0].TopicID
		return orIgnored(r.Topics[0].ErrorCode, kerr.TopicAlreadyExists)
	})
}

// setQuota removes the quota if rate is 0.
func (y *years) setQuota(user string, rate float64) {
	y.change(&metadata.AlterQuotas{Changes: []quota.Change{
		{Entity: quota.Entity{User: quota.Part{Name: user}}, Rates: map[string]float64{"producer_byte_rate": rate}},
	}})
}

// configureGroup removes the config if value is nil.
func (y *years) configureGroup(group, name string, value *string) {
	change := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: value}
	if value == nil {
		change.Op = kmsg.IncrementalAlterConfigOpDelete
	}
	ask(y, &kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{change},
	}}}, func(r *kmsg.IncrementalAlterConfigsResponse) int16 { return r.Resources[0].ErrorCode })
}

// initProducer returns a record with a new producer ID and its epoch. transactionalID may be nil.
func (y *years) initProducer(transactionalID *string) (r record) {
	req := &kmsg.InitProducerIDRequest{
		Version: 4, TransactionalID: transactionalID, TransactionTimeoutMillis: 5000, ProducerID: -1, ProducerEpoch: -1,
	}
	ask(y, req, func(resp *kmsg.InitProducerIDResponse) int16 {
		r = record{producer: batch.ProducerID(resp.ProducerID), epoch: batch.Epoch(resp.ProducerEpoch)}
		return resp.ErrorCode
	})
	return r
}

// write stores a record of 1 KiB with the current time, and returns its offset. A record without a
// value gets a new one, which is also its idempotency key.
func (y *years) write(topic string, r record) (offset int64) {
	r.timestamp = y.age()
	r.padding = 1 << 10
	if r.value == 0 {
		r.value = y.serial.Add(1)
	}

	req := rawclient.ProduceRequest(12, rawclient.Topic{Name: topic}, 0, r.encode(y.began))
	if r.transaction != nil {
		req.TransactionID = &r.transactionalID
	}
	ask(y, req, func(resp *kmsg.ProduceResponse) int16 {
		offset = resp.Topics[0].Partitions[0].BaseOffset
		return resp.Topics[0].Partitions[0].ErrorCode
	})

	y.written[topic] = append(y.written[topic], writtenRecord{offset, r.timestamp})
	return offset
}

// transact writes under a new transactional ID. The job commits, aborts or crashes.
func (y *years) transact() {
	id := named("transactor", y.today)
	r := y.initProducer(&id)
	r.key, r.transactionalID, r.transaction = id, id, &transaction{}
	y.write(eventsTopic, r)
	if y.today%3 == 0 {
		return
	}

	end := &kmsg.EndTxnRequest{
		Version: 5, TransactionalID: id, ProducerID: int64(r.producer), ProducerEpoch: int16(r.epoch), Commit: y.today%3 == 1,
	}
	ask(y, end, func(r *kmsg.EndTxnResponse) int16 { return r.ErrorCode })
}

// joinGroups leaves a consumer group of each protocol behind, with a member that never leaves, and one
// that has only offsets.
func (y *years) joinGroups() {
	ask(y, &kmsg.JoinGroupRequest{
		Version: 3, Group: named("classic", y.today), SessionTimeoutMillis: 6000, RebalanceTimeoutMillis: 6000,
		ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}},
	}, func(r *kmsg.JoinGroupResponse) int16 { return r.ErrorCode })

	ask(y, &kmsg.ConsumerGroupHeartbeatRequest{
		Version: 1, Group: named("consumer", y.today), MemberID: named("member", y.today), RebalanceTimeoutMillis: 6000,
		SubscribedTopicNames: []string{eventsTopic}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	}, func(r *kmsg.ConsumerGroupHeartbeatResponse) int16 { return r.ErrorCode })

	// The lasting group also commits an offset for each day's topic.
	for group, topic := range map[string]string{named("batch", y.today): eventsTopic, "reports": named("report", y.today)} {
		ask(y, &kmsg.OffsetCommitRequest{Version: 9, Group: group, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1, LeaderEpoch: -1}}},
		}}, func(r *kmsg.OffsetCommitResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
	}
}

// growReports adds a partition to yesterday's topic. The group that reads it must start at 0 there
// after the next night's restarts.
func (y *years) growReports() {
	if y.today >= 1 {
		grown := []kmsg.CreatePartitionsRequestTopic{{Topic: named("report", y.today-1), Count: 2}}
		ask(y, &kmsg.CreatePartitionsRequest{Version: 3, TimeoutMillis: millis(adminTimeout), Topics: grown},
			func(r *kmsg.CreatePartitionsResponse) int16 {
				return orIgnored(r.Topics[0].ErrorCode, kerr.InvalidPartitions)
			})
	}
	if y.today < 2 {
		return
	}

	asked := []kmsg.OffsetFetchRequestTopic{{Topic: named("report", y.today-2), Partitions: []int32{1}}}
	ask(y, &kmsg.OffsetFetchRequest{Version: 7, Group: "reports", Topics: asked}, func(r *kmsg.OffsetFetchResponse) int16 {
		if r.ErrorCode == 0 && r.Topics[0].Partitions[0].Offset != 0 {
			y.fail("the offset in the added partition of %s is %d, want 0", asked[0].Topic, r.Topics[0].Partitions[0].Offset)
		}
		return r.ErrorCode
	})
}

// workOn has a new member of a share group accept the payments that are waiting.
func (y *years) workOn(group string) {
	member := named("worker", y.today)
	heartbeat := &kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: group, MemberID: member, SubscribedTopicNames: []string{paymentsTopic}}
	ask(y, heartbeat, func(r *kmsg.ShareGroupHeartbeatResponse) int16 { return r.ErrorCode })

	var accepted []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch
	leader := ask(y, &kmsg.ShareFetchRequest{
		Version: 2, GroupID: &group, MemberID: &member, MaxWaitMillis: 100, MinBytes: 1, MaxBytes: 1 << 20, MaxRecords: 100, BatchSize: 100,
		Topics: []kmsg.ShareFetchRequestTopic{{TopicID: y.ids[paymentsTopic], Partitions: []kmsg.ShareFetchRequestTopicPartition{{}}}},
	}, func(r *kmsg.ShareFetchResponse) int16 {
		for _, t := range r.Topics {
			for _, got := range t.Partitions[0].AcquiredRecords {
				accepted = append(accepted, kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{
					FirstOffset: got.FirstOffset, LastOffset: got.LastOffset, AcknowledgeTypes: []int8{int8(share.Accept)},
				})
			}
		}
		if len(accepted) == 0 {
			return kerr.NotLeaderForPartition.Code // the leader has at least today's payment
		}
		return 0
	})

	// If this fails because the leader has changed, tomorrow's member gets the records again.
	y.roundtrip(leader, &kmsg.ShareAcknowledgeRequest{
		Version: 2, GroupID: &group, MemberID: &member, ShareSessionEpoch: 1,
		Topics: []kmsg.ShareAcknowledgeRequestTopic{{
			TopicID: y.ids[paymentsTopic], Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{{AcknowledgementBatches: accepted}},
		}},
	})

	heartbeat.MemberEpoch = -1
	ask(y, heartbeat, func(r *kmsg.ShareGroupHeartbeatResponse) int16 { return orIgnored(r.ErrorCode, kerr.UnknownMemberID) })
}
