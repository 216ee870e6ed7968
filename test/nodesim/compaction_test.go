//go:build integration

package nodesim

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/keymodel"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// compactedTopic has a partition on all nodes, and one of two replicas that keeps moving. A
	// keymodel.Model checks each as it is read, so their requests are not in the history.
	compactedTopic  = "state"
	movingPartition = 1
	deleteRetention = 5 * time.Second

	scansVerified     = "compaction: scans with removed records verified"
	tombstonesExpired = "compaction: expired tombstones in the final scans"
	prefixesSent      = "compaction: snapshots sent with a prefix"
)

// compaction is the clients of compactedTopic.
type compaction struct {
	*workload
	topic  rawclient.Topic
	models [2]keymodel.Model
	scans  atomic.Int64
}

// startCompaction creates compactedTopic and starts its clients.
func (w *workload) startCompaction(d rng) *compaction {
	k := &compaction{workload: w, topic: rawclient.Topic{Name: compactedTopic}}
	req := &kmsg.CreateTopicsRequest{Version: 7, TimeoutMillis: millis(adminTimeout), Topics: []kmsg.CreateTopicsRequestTopic{{
		Topic: compactedTopic, NumPartitions: -1, ReplicationFactor: -1,
		ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{
			{Partition: 0, Replicas: []int32{1, 2, 3}}, {Partition: movingPartition, Replicas: []int32{2, 3, 1}},
		},
		Configs: []kmsg.CreateTopicsRequestTopicConfig{
			{Name: "cleanup.policy", Value: new("compact")}, {Name: "max.compaction.lag.ms", Value: new("3000")},
			{Name: "delete.retention.ms", Value: new(formatRetention(deleteRetention))},
		},
	}}}
	w.eventually(compactedTopic+" is created", func() bool {
		resp, _ := w.roundtrip(d.node(), req)
		r, ok := resp.(*kmsg.CreateTopicsResponse)
		return ok && (r.Topics[0].ErrorCode == 0 || r.Topics[0].ErrorCode == kerr.TopicAlreadyExists.Code)
	})
	for partition := range int32(len(k.models)) {
		w.spawn(d, func(d rng) { k.runWriter(d, partition) })
		w.every(d, 3*time.Second, func(d rng) { k.scan(d, partition) })
	}
	w.every(d, 8*time.Second, k.move)
	return k
}

// runWriter retries each batch until it is acknowledged, and some even after that.
func (k *compaction) runWriter(d rng, partition int32) {
	var producer batch.ProducerID
	k.eventually("a producer ID is issued", func() (ok bool) {
		producer, ok = k.newProducer(d.node())
		return ok
	})
	model, to := &k.models[partition], d.node()
	for ; k.active(); pause(d.between(50*time.Millisecond, time.Second)) {
		u := model.Next(d.Rand, producer, 30, 20, time.Now())
		req := rawclient.ProduceRequest(12, k.topic, partition, u.Bytes)
		req.TimeoutMillis = millis(produceTimeout)
		if !k.eventually(fmt.Sprintf("%s/%d acknowledges offset %d", compactedTopic, partition, u.Base), func() bool {
			resp, _ := k.roundtrip(to, req)
			result, err := rawclient.ProduceResultOf(resp)
			if err != nil || result.Code != 0 {
				to = to.next()
				return false
			}
			k.report(partition, model.Acknowledge(u, result.Base))
			return d.chance(90)
		}) {
			return
		}
	}
}

// scan reads a partition in small steps, from whichever node leads, for less than deleteRetention.
func (k *compaction) scan(d rng, partition int32) {
	var scan keymodel.Scan
	end, deadline := k.models[partition].End(), k.now()+deleteRetention
	for to := d.node(); scan.Next < end; pause(d.between(0, 300*time.Millisecond)) {
		req := rawclient.FetchRequest(12, k.topic, partition, scan.Next, 0)
		req.Topics[0].Partitions[0].PartitionMaxBytes = 2000
		resp, _ := k.roundtrip(to, req)
		if k.now() >= deadline {
			return
		}
		r, ok := resp.(*kmsg.FetchResponse)
		if !ok || len(r.Topics) == 0 {
			to = to.next()
			continue
		}
		switch p := r.Topics[0].Partitions[0]; {
		case p.ErrorCode == kerr.OffsetOutOfRange.Code || p.ErrorCode == 0 && p.LogStartOffset != 0:
			k.report(partition, fmt.Errorf("fetch at %d on %v: code %d, log start %d", scan.Next, to, p.ErrorCode, p.LogStartOffset))
			return
		case p.ErrorCode != 0:
			to = to.next()
		default:
			k.report(partition, scan.Add(p.RecordBatches))
		}
	}
	_, err := k.models[partition].Check(&scan)
	if k.report(partition, err); scan.Removed() > 0 {
		k.scans.Add(1)
	}
}

func (k *compaction) move(d rng) {
	k.roundtrip(d.node(), &kmsg.AlterPartitionAssignmentsRequest{TimeoutMillis: millis(adminTimeout), Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{{
		Topic:      compactedTopic,
		Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Partition: movingPartition, Replicas: convert[int32](d.node().others())}},
	}}, AllowReplicationFactorChange: true})
}

func (k *compaction) report(partition int32, err error) {
	if err != nil {
		k.fail("%s/%d: %v", compactedTopic, partition, err)
	}
}

// checkReplicas runs after the last fault. All moves must end, and every replica must have the final
// state. It returns what happened how often.
func (k *compaction) checkReplicas() map[string]int {
	counts := map[string]int{scansVerified: int(k.scans.Load())}
	for partition := range int32(len(k.models)) {
		var scans []*keymodel.Scan
		k.eventually(fmt.Sprintf("all replicas of %s/%d are read", compactedTopic, partition), func() bool {
			scans = k.scanReplicas(partition)
			return len(scans) > 0 && !slices.ContainsFunc(scans, func(s *keymodel.Scan) bool { return s.Next != k.models[partition].End() })
		})
		for _, scan := range scans {
			expired, err := k.models[partition].Check(scan)
			k.report(partition, err)
			counts[tombstonesExpired] += expired
		}
	}
	counts[prefixesSent] = strings.Count(k.logs.String(), "sending snapshot with files")
	return counts
}

// scanReplicas reads a partition on each node that has a replica, or returns nil if it is moving.
func (k *compaction) scanReplicas(partition int32) (scans []*keymodel.Scan) {
	for _, id := range nodes {
		n := k.machines[id].process.Load().broker.Load().Node
		topic, _ := n.Topics().ByName(compactedTopic)
		if !topic.Partitions[partition].Settled() {
			return nil
		}
		if !slices.Contains(topic.Partitions[partition].Replicas, int32(id)) {
			continue
		}
		scan := &keymodel.Scan{}
		scans = append(scans, scan)
		for p, more := n.Partition(topic.ID, partition); more; {
			data, _ := p.Read(nil, scan.Next, 1<<20, true) // after an error the scan is incomplete
			err := scan.Add(data)
			k.report(partition, err)
			more = len(data) > 0 && err == nil
		}
	}
	return scans
}
