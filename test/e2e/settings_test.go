//go:build integration

package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// settingCase is a value for a setting and a check that fails unless the value has taken effect.
type settingCase struct {
	value string
	with  []string // additional broker settings
	check func(s *settingEnv)
}

// settingEnv is a broker on which a settingCase is checked.
type settingEnv struct {
	t     *testing.T
	c     *rawclient.Client
	b     *brokerproc.Broker
	topic rawclient.Topic
}

// frequentChecks shortens the retention and producer expiry check intervals and the disk reserve.
var frequentChecks = []string{"log.retention.check.interval.ms=20", "producer.id.expiration.check.interval.ms=20", "disk.reserve.bytes=4096"}

// settingCases has a case for each broker setting that has an effect.
var settingCases = map[string]settingCase{
	"auto.create.topics.enable": {"false", nil, func(s *settingEnv) {
		req := kmsg.NewPtrMetadataRequest()
		req.Version, req.AllowAutoTopicCreation = 9, true
		req.Topics = []kmsg.MetadataRequestTopic{{Topic: kmsg.StringPtr("wanted")}}
		a, err := rawclient.Roundtrip[*kmsg.MetadataResponse](s.c, req)
		s.must(err == nil && a.Topics[0].ErrorCode == 3, "%+v, %v", a, err)
	}},
	"connections.max.idle.ms": {"100", nil, func(s *settingEnv) { s.must(s.c.AwaitClose() == nil, "idle connection was not closed") }},
	"connections.max.reauth.ms": {"60000", nil, func(s *settingEnv) {
		lifetime := logInAsAdmin(s.t, brokerWithSASL(s.t, s.b.Config().Set...)).SessionLifetimeMillis
		s.must(lifetime == 60_000, "session of %d ms", lifetime)
	}},
	"default.replication.factor": {"2", nil, func(s *settingEnv) {
		_, err := s.c.CreateReplicatedTopic(freshName(), 1, -1, nil)
		s.must(codeOf(err) == 38, "%v", err)
	}},
	"disk.low.water.bytes": {fmt.Sprint(int64(1) << 50), nil, func(s *settingEnv) {
		_, err := rawtest.CreateTopic(s.c, freshName(), 1)
		s.must(codeOf(err) == 56, "%v", err)
	}},
	"disk.reserve.bytes": {"12345", nil, func(s *settingEnv) {
		eventually(s.t, func() (bool, string) {
			file, err := os.Stat(filepath.Join(s.b.Config().Data, "reserve"))
			return err == nil && file.Size() == 12345, fmt.Sprint(err)
		})
	}},
	"fetch.max.bytes": {"1024", nil, func(s *settingEnv) {
		s.send(3, 500, time.Now())
		a, err := s.c.Fetch(rawclient.FetchVersion, s.topic, 0, 0, 0)
		s.must(err == nil && len(a.Batches) == 1, "%d batches, %v", len(a.Batches), err)
	}},
	"group.initial.rebalance.delay.ms": {"700", nil, func(s *settingEnv) {
		began := time.Now()
		a := s.join(10_000)
		s.must(a.ErrorCode == 0 && time.Since(began) >= 700*time.Millisecond, "%+v after %v", a, time.Since(began))
	}},
	"group.max.session.timeout.ms": {"7000", nil, func(s *settingEnv) {
		a := s.join(7001)
		s.must(a.ErrorCode == 26, "%+v", a)
	}},
	"group.max.size": {"1", []string{"group.initial.rebalance.delay.ms=0"}, func(s *settingEnv) {
		one, two := s.join(10_000), s.join(10_000)
		s.must(one.ErrorCode == 0 && two.ErrorCode == 81, "%+v, then %+v", one, two)
	}},
	"group.min.session.timeout.ms": {"500", []string{"group.initial.rebalance.delay.ms=0"}, func(s *settingEnv) {
		one, two := s.join(499), s.join(500)
		s.must(one.ErrorCode == 26 && two.ErrorCode == 0, "%+v, then %+v", one, two)
	}},
	"log.message.compressed.check.enable": {"false", nil, func(s *settingEnv) {
		raw := rawclient.Plain([]byte("x")).Bytes()
		raw[rawclient.BatchHeaderSize] = 0x7f // a negative record length
		raw = codectest.Codecs[1].Compress(raw)
		mustStore(s.t, s.c, s.topic, raw, 0)
	}},
	"log.message.timestamp.after.max.ms":  {"60000", nil, func(s *settingEnv) { s.rejectsTimestamp(time.Now().Add(2 * time.Minute)) }},
	"log.message.timestamp.before.max.ms": {"60000", nil, func(s *settingEnv) { s.rejectsTimestamp(time.Now().Add(-2 * time.Minute)) }},
	"log.message.timestamp.type": {"LogAppendTime", nil, func(s *settingEnv) {
		began := time.Now().UnixMilli()
		a := produce(s.t, s.c, s.topic, rawclient.Plain([]byte("x")).Bytes())
		s.must(a.Code == 0 && a.AppendTime >= began, "%+v", a)
	}},
	"log.retention.bytes": {"1", []string{"log.segment.bytes=65536"}, func(s *settingEnv) { s.send(4, 40_000, time.Now()); s.awaitRetention() }},
	"log.retention.check.interval.ms": {"20", []string{"log.retention.ms=1"}, func(s *settingEnv) {
		s.send(1, 10, time.Now())
		s.awaitRetention()
	}},
	"log.retention.hours": {"1", nil, func(s *settingEnv) { // the log.retention.ms case covers the effect
		s.must(s.described("log.retention.ms") == "3600000", "log.retention.ms is %s", s.described("log.retention.ms"))
	}},
	"log.retention.minutes": {"1", nil, func(s *settingEnv) {
		s.must(s.described("log.retention.ms") == "60000", "log.retention.ms is %s", s.described("log.retention.ms"))
	}},
	"log.retention.ms": {"1", nil, func(s *settingEnv) { s.send(1, 10, time.Now()); s.awaitRetention() }},
	"log.roll.hours": {"1", nil, func(s *settingEnv) { // the log.roll.ms case covers the effect
		s.must(s.described("log.roll.ms") == "3600000", "log.roll.ms is %s", s.described("log.roll.ms"))
	}},
	"log.roll.ms":                      {"1", nil, func(s *settingEnv) { s.send(1, 10, time.Now()); s.awaitSegments(2) }},
	"log.segment.bytes":                {"65536", nil, func(s *settingEnv) { s.send(4, 40_000, time.Now()); s.awaitSegments(4) }},
	"log.segment.entries":              {"16", nil, func(s *settingEnv) { s.send(40, 10, time.Now()); s.awaitSegments(3) }},
	"max.connections":                  {"1", nil, (*settingEnv).wantNoFurtherConnection},
	"max.connections.per.ip":           {"1", nil, (*settingEnv).wantNoFurtherConnection},
	"max.connections.per.ip.overrides": {"127.0.0.1:1", nil, (*settingEnv).wantNoFurtherConnection},
	"max.incremental.fetch.session.cache.slots": {"1", nil, func(s *settingEnv) {
		first, second := beginSession(s.t, s.c, s.topic), beginSession(s.t, s.c, s.topic)
		s.must(first > 0 && second == 0, "sessions %d and %d", first, second)
	}},
	"message.max.bytes": {"2000", nil, func(s *settingEnv) {
		a := produce(s.t, s.c, s.topic, rawclient.Plain(make([]byte, 2000)).Bytes())
		s.must(a.Code == 10, "%+v", a)
	}},
	"min.insync.replicas": {"2", nil, func(s *settingEnv) {
		s.send(1, 10, time.Now()) // capped at the one replica
		eventually(s.t, func() (bool, string) {
			return strings.Contains(s.b.Output(), "min_insync_replicas=2 replication_factor=1"), s.b.Output()
		})
	}},
	"num.partitions": {"3", nil, func(s *settingEnv) {
		topic, err := rawtest.CreateTopic(s.c, freshName(), -1)
		a, err2 := s.c.Metadata(topic.Name)
		s.must(errors.Join(err, err2) == nil && len(a.Topics[0].Partitions) == 3, "%+v, %v", a, err)
	}},
	"offset.metadata.max.bytes": {"3", nil, func(s *settingEnv) {
		one, two := s.commit("1234"), s.commit("123")
		s.must(one == 12 && two == 0, "code %d, then %d", one, two)
	}},
	"offsets.topic.num.partitions": {"3", nil, func(s *settingEnv) {
		a, err := s.c.Metadata(s.offsetsTopic(0))
		s.must(err == nil && len(a.Topics[0].Partitions) == 3, "%+v, %v", a, err)
	}},
	// the cluster has one node
	"offsets.topic.replication.factor": {"2", nil, func(s *settingEnv) { s.offsetsTopic(15) }},
	"offsets.topic.segment.bytes": {"65536", nil, func(s *settingEnv) {
		value := s.describedOf(kmsg.ConfigResourceTypeTopic, s.offsetsTopic(0), "segment.bytes")
		s.must(value == "65536", "segment.bytes is %s", value)
	}},
	"partition.max.per.node": {"3", nil, func(s *settingEnv) {
		_, err := rawtest.CreateTopic(s.c, freshName(), 4)
		s.must(codeOf(err) == 37, "create a topic above the limit: %v, want INVALID_PARTITIONS", err)
	}},
	"producer.id.eviction.min.age.ms": {"1", []string{"producer.id.max.per.partition=1"}, func(s *settingEnv) {
		s.first(newProducerID(s.t, s.c))
		next := newProducerID(s.t, s.c)
		eventually(s.t, func() (bool, string) { code := s.first(next).Code; return code == 0, fmt.Sprint("code ", code) })
	}},
	"producer.id.expiration.check.interval.ms": {"20", []string{"producer.id.expiration.ms=50"}, (*settingEnv).awaitExpiry},
	"producer.id.expiration.ms":                {"50", nil, (*settingEnv).awaitExpiry},
	"producer.id.max.per.node":                 {"1", nil, (*settingEnv).rejectsSecondProducer},
	"producer.id.max.per.partition":            {"1", nil, (*settingEnv).rejectsSecondProducer},
	"producer.sequence.reuse": {"reject", nil, func(s *settingEnv) {
		id := newProducerID(s.t, s.c)
		original := rawclient.Idempotent(id, 0, 0, []byte("a"))
		original.Timestamp = time.Now().UnixMilli() // retention must not delete it before the comparison
		mustStore(s.t, s.c, s.topic, original.Bytes(), 0)
		a := produce(s.t, s.c, s.topic, rawclient.Idempotent(id, 0, 0, []byte("b")).Bytes())
		s.must(a.Code == 45, "other records with the same sequence got code %d", a.Code)
	}},
	"socket.request.max.bytes": {"2000", nil, func(s *settingEnv) {
		err := s.c.Send(rawclient.ProduceRequest(rawclient.ProduceVersion, s.topic, 0, rawclient.Plain(make([]byte, 3000)).Bytes()))
		s.must(err == nil && s.c.AwaitClose() == nil, "connection was not closed: %v", err)
	}},
	"wal.bytes": {"65536", nil, func(s *settingEnv) { // eight files
		awaitWAL(s.t, s.b, s.c)
		s.send(40, 10, time.Now())
		size, files := brokerMetric(s.t, s.b, "oncemq_wal_bytes"), walFiles(s.t, s.b)
		first, err := os.Stat(files[0])
		s.must(err == nil && first.Size() == 8192 && size > 0 && size <= 65536, "%v bytes in %v, %v", size, files, err)
	}},
}

// testedElsewhere names the package tests for settings whose effect a single broker cannot show.
var testedElsewhere = map[string]string{
	"auto.leader.rebalance.enable":              "internal/cluster/node/leader_transfer_test.go:TestLeaderBalanceFollowsSettings",
	"compression.gzip.level":                    "internal/cluster/node/topic_settings_test.go:TestCompressionSettingsReachPartitionStatus",
	"authorizer.class.name":                     "internal/broker/authorizer_test.go:TestAuthorizerSettingSetsFirstMode",
	"super.users":                               "internal/broker/authorizer_test.go:TestAuthorizerSettingSetsFirstMode",
	"compression.lz4.level":                     "internal/cluster/node/topic_settings_test.go:TestCompressionSettingsReachPartitionStatus",
	"compression.type":                          "internal/cluster/node/topic_settings_test.go:TestCompressionSettingsReachPartitionStatus",
	"compression.zstd.level":                    "internal/cluster/node/topic_settings_test.go:TestCompressionSettingsReachPartitionStatus",
	"leader.imbalance.check.interval.seconds":   "internal/cluster/node/leader_transfer_test.go:TestLeaderBalanceFollowsSettings",
	"offsets.retention.check.interval.ms":       "internal/consumergroup/coordinator/coordinator_test.go:TestDeletedTopics",
	"offsets.retention.minutes":                 "internal/consumergroup/coordinator/coordinator_test.go:TestOffsetsExpire",
	"queued.max.request.bytes":                  "internal/server/slowdown_test.go:TestSlowPartitionsSlowProducersDown",
	"follower.replication.throttled.rate":       "internal/cluster/moves/cluster_throttle_test.go:TestThrottleSettingsLimitMoves",
	"leader.replication.throttled.rate":         "internal/cluster/moves/cluster_throttle_test.go:TestThrottleSettingsLimitMoves",
	"replica.selector.class":                    "internal/server/fetch/follower_test.go:TestLeaderNamesPreferredReadReplica",
	"group.coordinator.rebalance.protocols":     "internal/consumergroup/consumer/scenarios_test.go:TestScenarios",
	"group.consumer.assignment.interval.ms":     "internal/consumergroup/consumer/scenarios_test.go:TestScenarios",
	"group.consumer.max.assignment.interval.ms": "internal/base/settings/groups_test.go:TestGroupTiming",
	"group.consumer.min.assignment.interval.ms": "internal/base/settings/groups_test.go:TestGroupTiming",
	"group.consumer.assignors":                  "internal/consumergroup/consumer/scenarios_test.go:TestScenarios",
	"group.consumer.heartbeat.interval.ms":      "internal/consumergroup/consumer/scenarios_test.go:TestScenarios",
	"group.consumer.max.heartbeat.interval.ms":  "internal/base/settings/groups_test.go:TestGroupTiming",
	"group.consumer.max.session.timeout.ms":     "internal/base/settings/groups_test.go:TestGroupTiming",
	"group.consumer.max.size":                   "internal/consumergroup/consumer/scenarios_test.go:TestScenarios",
	"group.consumer.migration.policy":           "internal/consumergroup/consumer/scenarios_test.go:TestScenarios",
	"group.consumer.min.heartbeat.interval.ms":  "internal/base/settings/groups_test.go:TestGroupTiming",
	"group.consumer.min.session.timeout.ms":     "internal/base/settings/groups_test.go:TestGroupTiming",
	"group.consumer.session.timeout.ms":         "internal/consumergroup/consumer/scenarios_test.go:TestScenarios",

	"errors.deadletterqueue.topic.name.prefix":   "internal/base/settings/shares_test.go:TestDeadLetterQueueNeedsPrefixAndConsent",
	"group.share.delivery.count.limit":           "internal/cli/command/share_test.go:TestBrokerSetsDefaultsAndLimitsOfShareGroups",
	"group.share.heartbeat.interval.ms":          "internal/cli/command/share_test.go:TestBrokerSetsDefaultsAndLimitsOfShareGroups",
	"group.share.max.delivery.count.limit":       "internal/cli/command/share_test.go:TestBrokerSetsDefaultsAndLimitsOfShareGroups",
	"group.share.max.heartbeat.interval.ms":      "internal/cli/command/share_test.go:TestBrokerSetsDefaultsAndLimitsOfShareGroups",
	"group.share.max.partition.max.record.locks": "internal/cli/command/share_test.go:TestBrokerSetsDefaultsAndLimitsOfShareGroups",
	"group.share.max.record.lock.duration.ms":    "internal/cli/command/share_test.go:TestBrokerSetsDefaultsAndLimitsOfShareGroups",
	"group.share.max.session.timeout.ms":         "internal/cli/command/share_test.go:TestBrokerSetsDefaultsAndLimitsOfShareGroups",
	"group.share.max.share.sessions":             "internal/server/sharefetch/sessions_limits_test.go:TestSessionLimit",
	"group.share.max.size":                       "internal/cli/command/share_test.go:TestBrokerSetsDefaultsAndLimitsOfShareGroups",
	"group.share.min.delivery.count.limit":       "internal/cli/command/share_test.go:TestBrokerSetsDefaultsAndLimitsOfShareGroups",
	"group.share.min.heartbeat.interval.ms":      "internal/cli/command/share_test.go:TestBrokerSetsDefaultsAndLimitsOfShareGroups",
	"group.share.min.partition.max.record.locks": "internal/cli/command/share_test.go:TestBrokerSetsDefaultsAndLimitsOfShareGroups",
	"group.share.min.record.lock.duration.ms":    "internal/cli/command/share_test.go:TestBrokerSetsDefaultsAndLimitsOfShareGroups",
	"group.share.min.session.timeout.ms":         "internal/cli/command/share_test.go:TestBrokerSetsDefaultsAndLimitsOfShareGroups",
	"group.share.partition.max.record.locks":     "internal/cli/command/share_test.go:TestBrokerSetsDefaultsAndLimitsOfShareGroups",
	"group.share.record.lock.duration.ms":        "internal/cli/command/share_test.go:TestBrokerSetsDefaultsAndLimitsOfShareGroups",
	"group.share.session.timeout.ms":             "internal/cli/command/share_test.go:TestBrokerSetsDefaultsAndLimitsOfShareGroups",
	"dedup.memory.bytes":                         "test/e2e/keys_test.go:TestKeyMemoryIsLimited",
	"log.cleanup.policy":                         "internal/cluster/node/internal_test.go:TestCompactionSettingsReachPartitions",
	"log.cleaner.backoff.ms":                     "internal/cluster/node/cleaning_test.go:TestCleanerRunsOnlyWhileATopicIsCompacted",
	"log.cleaner.dedupe.buffer.size":             "internal/cluster/node/cleaning_test.go:TestSmallKeyMapTakesSeveralPasses",
	"log.cleaner.delete.retention.ms":            "internal/cluster/node/internal_test.go:TestCompactionSettingsReachPartitions",
	"log.cleaner.enable":                         "internal/cluster/cleaning/pool_test.go:TestPausedCleanerServesOnlyReaders",
	"log.cleaner.io.max.bytes.per.second":        "internal/cluster/node/cleaning_test.go:TestThrottledPassIsInterruptedAndResumed",
	"log.cleaner.max.compaction.lag.ms":          "internal/cluster/node/internal_test.go:TestCompactionSettingsReachPartitions",
	"log.cleaner.min.cleanable.ratio":            "internal/cluster/node/internal_test.go:TestCompactionSettingsReachPartitions",
	"log.cleaner.min.compaction.lag.ms":          "internal/cluster/node/internal_test.go:TestCompactionSettingsReachPartitions",
	"log.cleaner.threads":                        "internal/cluster/cleaning/pool_test.go:TestLongPassesStarveNoSmallPartition",
	"log.erase.interval.ms":                      "internal/cluster/node/erase_test.go:TestDeletedDataLeavesEveryFile",
	"log.scrub.interval.ms":                      "internal/cluster/repair/cluster_test.go:TestScrubberAndPatchHealAllCopies",
	"log.scrub.rate":                             "internal/cluster/repair/cluster_test.go:TestScrubberContinuesAcrossRestarts",
	"node.dead.ms":                               "internal/cluster/admin/mover_test.go:TestReplicasLeaveOnlyDeadNodes",
	"replica.balance":                            "internal/cluster/admin/mover_test.go:TestBalanceOffLeavesNewNodeEmpty",
	"replica.catchup.rate":                       "internal/cluster/moves/cluster_throttle_test.go:TestThrottleSettingsLimitMoves",
	"replica.lag.time.max.ms":                    "internal/replication/partition/replication_test.go:TestShrunkISRRejectsNewBatches",
	"transaction.max.timeout.ms":                 "test/e2e/transactions_cluster_test.go:TestTransactionTimeoutsFollowSettings",
	"transaction.state.log.min.isr":              "internal/cluster/node/replica_transactions_test.go:TestTransactionsTopicFollowsSettings",
	"transaction.state.log.num.partitions":       "internal/cluster/node/replica_transactions_test.go:TestTransactionsTopicFollowsSettings",
	"transaction.state.log.replication.factor":   "internal/cluster/node/replica_transactions_test.go:TestTransactionsTopicFollowsSettings",
	"transaction.state.log.segment.bytes":        "internal/cluster/node/replica_transactions_test.go:TestTransactionsTopicFollowsSettings",
	"transactional.id.expiration.ms":             "test/e2e/transactions_cluster_test.go:TestTransactionTimeoutsFollowSettings",
	"transactions.enable":                        "test/e2e/transactions_cluster_test.go:TestTransactionsSurviveTheirCoordinator",
}

func (s *settingEnv) must(holds bool, format string, args ...any) {
	s.t.Helper()
	if !holds {
		s.t.Fatalf(format, args...)
	}
}

// send stores one-record batches.
func (s *settingEnv) send(batches, size int, at time.Time) {
	s.t.Helper()
	for i := range batches {
		b := rawclient.Plain(make([]byte, size))
		b.Timestamp = at.UnixMilli()
		mustStore(s.t, s.c, s.topic, b.Bytes(), batch.Offset(i))
	}
}

// rejectsTimestamp checks that a record with this timestamp is rejected.
func (s *settingEnv) rejectsTimestamp(at time.Time) {
	s.t.Helper()
	b := rawclient.Plain([]byte("x"))
	b.Timestamp = at.UnixMilli()
	a := produce(s.t, s.c, s.topic, b.Bytes())
	s.must(a.Code == 32, "%+v", a)
}

// awaitRetention waits until the log start offset advances.
func (s *settingEnv) awaitRetention() {
	s.t.Helper()
	eventually(s.t, func() (bool, string) {
		start, end, err := s.c.Offsets(s.topic, 0)
		return err == nil && start > 0, fmt.Sprintf("records %d to %d, %v", start, end, err)
	})
}

// awaitSegments waits until the topic has at least n segments.
func (s *settingEnv) awaitSegments(n int) {
	s.t.Helper()
	eventually(s.t, func() (bool, string) {
		files, err := filepath.Glob(filepath.Join(s.b.Config().Data, "groups", "0000000000000001", "*.log"))
		return err == nil && len(files) >= n, fmt.Sprint(files)
	})
}

// first sends the first batch of a producer.
func (s *settingEnv) first(id batch.ProducerID) rawclient.ProduceResult {
	return produce(s.t, s.c, s.topic, rawclient.Idempotent(id, 0, 0, []byte("first")).Bytes())
}

// awaitExpiry waits until a retry is no longer deduplicated.
func (s *settingEnv) awaitExpiry() {
	s.t.Helper()
	id := newProducerID(s.t, s.c)
	eventually(s.t, func() (bool, string) { a := s.first(id); return a.Base > 0, fmt.Sprintf("%+v", a) })
}

// rejectsSecondProducer checks that only one producer is admitted.
func (s *settingEnv) rejectsSecondProducer() {
	s.t.Helper()
	one, two := s.first(newProducerID(s.t, s.c)), s.first(newProducerID(s.t, s.c))
	s.must(one.Code == 0 && two.Code == 19, "%+v, then %+v", one, two)
}

// described returns the value of a broker setting from DescribeConfigs.
func (s *settingEnv) described(name string) string {
	s.t.Helper()
	return s.describedOf(kmsg.ConfigResourceTypeBroker, "1", name)
}

func (s *settingEnv) describedOf(kind kmsg.ConfigResourceType, resource, name string) string {
	s.t.Helper()
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Version = 4
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kind, ResourceName: resource, ConfigNames: []string{name}}}
	a, err := rawclient.Roundtrip[*kmsg.DescribeConfigsResponse](s.c, req)
	s.must(err == nil && len(a.Resources) == 1 && len(a.Resources[0].Configs) == 1, "%+v, %v", a, err)
	return *a.Resources[0].Configs[0].Value
}

// offsetsTopic triggers the creation of __consumer_offsets, expects code, and returns the topic
// name.
func (s *settingEnv) offsetsTopic(code int16) string {
	s.t.Helper()
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.Version, req.CoordinatorKey = 2, "g"
	a, err := rawclient.Roundtrip[*kmsg.FindCoordinatorResponse](s.c, req)
	s.must(err == nil && a.ErrorCode == code, "%+v, %v", a, err)
	return "__consumer_offsets"
}

// join adds a member to consumer group g and returns the response.
func (s *settingEnv) join(session int32) *kmsg.JoinGroupResponse {
	s.t.Helper()
	s.offsetsTopic(0)
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version, req.Group, req.ProtocolType, req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = 3, "g", "consumer", session, session
	req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	for {
		a, err := rawclient.Roundtrip[*kmsg.JoinGroupResponse](s.c, req)
		s.must(err == nil, "%v", err)
		if a.ErrorCode != codeCoordinatorLoading {
			return a
		}
	}
}

// commit commits an offset with metadata text and returns the error code.
func (s *settingEnv) commit(text string) int16 {
	s.t.Helper()
	s.offsetsTopic(0)
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group, req.Generation = 7, "g", -1
	partitions := []kmsg.OffsetCommitRequestTopicPartition{{Metadata: &text}}
	req.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: s.topic.Name, Partitions: partitions}}
	for {
		a, err := rawclient.Roundtrip[*kmsg.OffsetCommitResponse](s.c, req)
		s.must(err == nil, "%v", err)
		if code := a.Topics[0].Partitions[0].ErrorCode; code != codeCoordinatorLoading {
			return code
		}
	}
}

// Every supported setting takes effect wherever it can be set: at startup, dynamically for all
// brokers, and per topic.
func TestEverySupportedSettingTakesEffect(t *testing.T) {
	t.Parallel()
	ofTopic := map[string]string{}
	for _, s := range settings.Topics() {
		ofTopic[s.Fallback] = s.Name
	}
	for _, row := range settings.Supported() {
		if !row.Effective() {
			continue
		}
		if test, ok := testedElsewhere[row.Name]; ok {
			mustBeTest(t, test)
			continue
		}
		p, ok := settingCases[row.Name]
		if !ok {
			t.Errorf("setting %s has no test", row.Name)
			continue
		}
		assignment := row.Name + "=" + p.value
		p.run(t, assignment, []string{assignment}, func(*settingEnv) {})
		if !row.Dynamic {
			continue
		}
		p.run(t, assignment+" for all brokers", nil, func(s *settingEnv) {
			code, text := alter(t, s.c, kmsg.ConfigResourceTypeBroker, "", row.Name, p.value)
			s.must(code == 0, "%d %s", code, text)
		})
		if name, ok := ofTopic[row.Name]; ok {
			p.run(t, name+"="+p.value+" of a topic", nil, func(s *settingEnv) {
				code, text := alter(t, s.c, kmsg.ConfigResourceTypeTopic, s.topic.Name, name, p.value)
				s.must(code == 0, "%d %s", code, text)
			})
		}
	}
}

func (s *settingEnv) wantNoFurtherConnection() {
	further, err := rawclient.Dial(s.b.Addr(), rawclient.Options{Timeout: waitTimeout})
	s.must(err == nil, "%v", err)
	defer further.Close()
	_, _, err = further.InitProducerID()
	s.must(err != nil, "a further connection is served")
	s.send(1, 10, time.Now())
}

// run checks a case on a new broker with the static settings, after calling set.
func (p settingCase) run(t *testing.T, name string, static []string, set func(*settingEnv)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		assignments := append(append([]string{}, static...), p.with...)
		for _, a := range frequentChecks {
			if key, _, _ := strings.Cut(a, "="); len(static) == 0 || !strings.HasPrefix(static[0], key+"=") {
				assignments = append(assignments, a)
			}
		}
		b := ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: assignments})
		s := &settingEnv{t: t, b: b, c: dial(t, b)}
		var err error
		if s.topic, err = rawtest.CreateTopic(s.c, freshName(), 1); codeOf(err) == 56 {
			err = nil // expected with disk.low.water.bytes
		}
		s.must(err == nil, "%v", err)
		set(s)
		p.check(s)
	})
}

func mustBeTest(t *testing.T, location string) {
	t.Helper()
	file, test, _ := strings.Cut(location, ":")
	source, err := os.ReadFile(filepath.Join("..", "..", file))
	if err != nil || !bytes.Contains(source, []byte("func "+test+"(")) {
		t.Errorf("test %s not found in %s: %v", test, file, err)
	}
}

// A setting that is neither effective nor harmless accepts only its default. The rejection says why.
func TestUnsupportedSettingsAreRejected(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	c := dial(t, b)
	topic := newTopic(t, c, 1)
	rejected := func(kind kmsg.ConfigResourceType, resource string, s settings.Setting) {
		t.Helper()
		other := s.Default + "1"
		if code, text := alter(t, c, kind, resource, s.Name, other); code != 40 || !strings.Contains(text, s.Help) {
			t.Errorf("%s=%s: code %d, %s", s.Name, other, code, text)
		}
	}
	for _, s := range settings.Brokers() {
		if !s.Effective() && !s.Harmless() {
			rejected(kmsg.ConfigResourceTypeBroker, "1", s)
		}
	}
	for _, s := range settings.Topics() {
		if s.Effective() || s.Harmless() {
			continue
		}
		rejected(kmsg.ConfigResourceTypeTopic, topic.Name, s)
		if code, text := alter(t, c, kmsg.ConfigResourceTypeTopic, topic.Name, s.Name, s.Default); code != 0 {
			t.Errorf("%s=%s, its default: code %d, %s", s.Name, s.Default, code, text)
		}
	}
}
