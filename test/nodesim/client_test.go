//go:build integration

package nodesim

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// adminTimeout outlasts a metadata lease, for which DeleteTopics may have to wait.
	adminTimeout   = 15 * time.Second
	produceTimeout = 2 * time.Second
	// clientTimeout is the longest that a client waits for a response.
	clientTimeout = 20 * time.Second
	// versionBase is added to a config version to make a segment age in milliseconds.
	versionBase = 2000
)

// topicRef names a topic in a request: by ID if that is set, or else by name.
type topicRef struct {
	name string
	id   topicID
}

// version returns the first API version that uses topic IDs, or the one before it.
func (t topicRef) version(firstByID int16) int16 {
	if t.id == (topicID{}) {
		return firstByID - 1
	}
	return firstByID
}

// timeoutOf returns how long a client waits for the response before it closes the connection.
func (c *cluster) timeoutOf(req kmsg.Request) time.Duration {
	if req, ok := req.(*kmsg.ProduceRequest); ok && req.TimeoutMillis < millis(produceTimeout) {
		return time.Duration(req.TimeoutMillis) * time.Millisecond // see record.timeout
	}
	return c.requestTimeout
}

// roundtrip sends a request to a node. sent is false if there was no connection; the response is
// nil if none came.
func (c *cluster) roundtrip(to nodeID, req kmsg.Request) (resp kmsg.Response, sent bool) {
	var client *rawclient.Client
	c.mu.Lock()
	if n := len(c.idle[to]); n > 0 {
		client, c.idle[to] = c.idle[to][n-1], c.idle[to][:n-1]
	}
	c.mu.Unlock()
	if client == nil {
		conn, err := (&host{net: c.net, id: outside}).dial(context.Background(), to.kafkaAddress())
		if err != nil {
			return nil, false
		}
		client = rawclient.New(conn, rawclient.Options{Timeout: clientTimeout})
	}
	if client.Send(req) != nil {
		client.Close()
		return nil, false
	}
	giveUp := time.AfterFunc(c.timeoutOf(req), func() { client.Close() })
	resp, err := client.Receive()
	if !giveUp.Stop() {
		return nil, true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil { // the node is probably down, so its idle connections are broken too
		for _, broken := range append(c.idle[to], client) {
			broken.Close()
		}
		c.idle[to] = nil
		return nil, true
	}
	c.idle[to] = append(c.idle[to], client)
	return resp, true
}

// transport is cluster.roundtrip, or its equivalent on the connections of one client.
type transport func(to nodeID, req kmsg.Request) (resp kmsg.Response, sent bool)

// send makes a request and adds it to the history. read copies the response into the op.
func send[R kmsg.Response](c *cluster, o *op, req kmsg.Request, read func(R)) *op {
	return sendVia(c, c.roundtrip, o, req, read)
}

func sendVia[R kmsg.Response](c *cluster, via transport, o *op, req kmsg.Request, read func(R)) *op {
	o.start, o.code = c.now(), noResponse
	resp, sent := via(o.node, req)
	o.end = c.now()
	if resp != nil {
		read(resp.(R))
	}
	if sent {
		c.record(func(h *history) { h.ops = append(h.ops, o) })
	}
	return o
}

// findCoordinator creates the offsets topic if needed, and returns a group's coordinator; 0: none.
func (c *cluster) findCoordinator(to nodeID, group string) nodeID {
	resp, _ := c.roundtrip(to, &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: group})
	if r, ok := resp.(*kmsg.FindCoordinatorResponse); ok && r.ErrorCode == 0 {
		return nodeID(r.NodeID)
	}
	return 0
}

// configKeys returns the names of the settings that hold a config's version and retention.
func configKeys(topic string) (resource kmsg.ConfigResourceType, version, retention string) {
	if topic == allBrokers {
		return kmsg.ConfigResourceTypeBroker, "log.roll.ms", "log.retention.ms"
	}
	return kmsg.ConfigResourceTypeTopic, "segment.ms", "retention.ms"
}

// newConfig returns a config with a new version. Its segment age is a few seconds above extraAge.
func (c *cluster) newConfig(retention, extraAge time.Duration) (cfg config, versionValue *string) {
	cfg = config{c.serial.Add(1) + extraAge.Milliseconds(), retention}
	return cfg, new(strconv.FormatInt(versionBase+cfg.version, 10))
}

// topicSpec describes a topic to create.
type topicSpec struct {
	retention time.Duration
	extraAge  time.Duration // see newConfig
	minInSync int           // 0: the default
	replicas  [][]nodeID
	automatic bool              // the cluster chooses as many other replicas, and may balance them
	configs   map[string]string // further topic settings
	// compactedLater means that an episode will set cleanup.policy=compact.
	compactedLater bool
}

func (c *cluster) createTopic(to nodeID, name string, retention time.Duration, replicas ...[]nodeID) *op {
	return c.createTopicAs(to, name, topicSpec{retention: retention, replicas: replicas})
}

func (c *cluster) createTopicAs(to nodeID, name string, spec topicSpec) *op {
	retention, replicas := spec.retention, spec.replicas
	cfg, version := c.newConfig(retention, spec.extraAge)
	o := &op{kind: createTopic, node: to, topic: name, config: cfg, replicas: replicas}
	_, versionKey, retentionKey := configKeys(name)
	topic := kmsg.CreateTopicsRequestTopic{
		Topic: name, NumPartitions: -1, ReplicationFactor: -1,
		Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: versionKey, Value: version}},
	}
	if retention != inherited {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: retentionKey, Value: new(formatRetention(retention))})
	}
	if spec.minInSync > 0 {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: "min.insync.replicas", Value: new(strconv.Itoa(spec.minInSync))})
	}
	for _, key := range slices.Sorted(maps.Keys(spec.configs)) {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: new(spec.configs[key])})
	}
	for i, ids := range replicas {
		topic.ReplicaAssignment = append(topic.ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: int32(i), Replicas: convert[int32](ids)})
	}
	if spec.automatic {
		topic.ReplicaAssignment = nil
		topic.NumPartitions = int32(len(replicas))
		topic.ReplicationFactor = int16(len(replicas[0]))
	}
	req := &kmsg.CreateTopicsRequest{Version: 7, TimeoutMillis: millis(adminTimeout), Topics: []kmsg.CreateTopicsRequestTopic{topic}}
	return send(c, o, req, func(r *kmsg.CreateTopicsResponse) { o.code, o.id = r.Topics[0].ErrorCode, r.Topics[0].TopicID })
}

func (c *cluster) deleteTopic(to nodeID, t topicRef) *op {
	o := &op{kind: deleteTopic, node: to, topic: t.name, id: t.id}
	topic := kmsg.DeleteTopicsRequestTopic{TopicID: t.id}
	if t.id == (topicID{}) {
		topic.Topic = &t.name
	}
	req := &kmsg.DeleteTopicsRequest{Version: 6, TimeoutMillis: millis(adminTimeout), Topics: []kmsg.DeleteTopicsRequestTopic{topic}}
	return send(c, o, req, func(r *kmsg.DeleteTopicsResponse) { o.code, o.id = r.Topics[0].ErrorCode, r.Topics[0].TopicID })
}

func (c *cluster) addPartitions(to nodeID, name string, count int) *op {
	o := &op{kind: addPartitions, node: to, topic: name, count: count}
	req := &kmsg.CreatePartitionsRequest{
		Version: 3, TimeoutMillis: millis(adminTimeout),
		Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: name, Count: int32(count)}},
	}
	return send(c, o, req, func(r *kmsg.CreatePartitionsResponse) { o.code = r.Topics[0].ErrorCode })
}

func (c *cluster) describeTopic(to nodeID, name string) *op {
	o := &op{kind: describeTopic, node: to, topic: name, final: c.settled.Load()}
	req := &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{Topic: &name}}}
	return send(c, o, req, func(r *kmsg.MetadataResponse) {
		o.code, o.id = r.Topics[0].ErrorCode, r.Topics[0].TopicID
		for _, p := range r.Topics[0].Partitions {
			o.replicas = append(o.replicas, convert[nodeID](p.Replicas))
			o.leaders = append(o.leaders, leadership{nodeID(p.Leader), p.LeaderEpoch, len(p.ISR)})
		}
	})
}

// alterConfig sets the retention of a topic, or of allBrokers.
func (c *cluster) alterConfig(to nodeID, name string, retention time.Duration) *op {
	cfg, version := c.newConfig(retention, 0)
	o := &op{kind: alterConfig, node: to, topic: name, config: cfg}
	resource, versionKey, retentionKey := configKeys(name)
	changes := []kmsg.IncrementalAlterConfigsRequestResourceConfig{
		{Name: versionKey, Value: version}, {Name: retentionKey, Value: new(formatRetention(retention))},
	}
	if retention == inherited {
		changes[1].Op, changes[1].Value = kmsg.IncrementalAlterConfigOpDelete, nil
	}
	req := &kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{
		{ResourceType: resource, ResourceName: name, Configs: changes},
	}}
	return send(c, o, req, func(r *kmsg.IncrementalAlterConfigsResponse) { o.code = r.Resources[0].ErrorCode })
}

// describeConfig reads what is set on a topic, or on allBrokers, without inherited values.
func (c *cluster) describeConfig(to nodeID, name string) *op {
	o := &op{kind: describeConfig, node: to, topic: name}
	resource, versionKey, retentionKey := configKeys(name)
	req := &kmsg.DescribeConfigsRequest{Version: 4, Resources: []kmsg.DescribeConfigsRequestResource{
		{ResourceType: resource, ResourceName: name, ConfigNames: []string{versionKey, retentionKey}},
	}}
	return send(c, o, req, func(r *kmsg.DescribeConfigsResponse) {
		o.code = r.Resources[0].ErrorCode
		for _, row := range r.Resources[0].Configs {
			if name != allBrokers && row.Source != kmsg.ConfigSourceDynamicTopicConfig {
				continue
			}
			switch n := c.parse(*row.Value); {
			case row.Name == versionKey:
				o.config.version = n - versionBase
			case n < 0:
				o.config.retention = forever
			default:
				o.config.retention = time.Duration(n) * time.Millisecond
			}
		}
	})
}

// record is a batch of one record from an idempotent producer. Sending it again is a retry.
type record struct {
	producer  batch.ProducerID
	sequence  batch.Sequence
	value     int64
	timestamp time.Duration
	padding   int           // bytes after the value
	timeout   time.Duration // of the client and of its request; 0: the usual ones
	key       string        // if set, the value is also the idempotency key, in a header
	tombstone bool          // needs a key; only the header then has the value
	acksOne   bool          // acks=1 instead of acks=all

	// For a transactional record.
	epoch           batch.Epoch
	transactionalID string
	transaction     *transaction
	version         int16 // of Produce
}

// encode returns the batch, with timestamps that count from began.
func (r record) encode(began time.Time) []byte {
	value := strconv.AppendInt(nil, r.value, 10)
	b := rawclient.Idempotent(r.producer, r.epoch, r.sequence, slices.Concat(value, make([]byte, r.padding)))
	b.Timestamp = began.Add(r.timestamp).UnixMilli()
	if r.key == "" {
		return b.Bytes()
	}
	keyed := kmsg.Record{Key: []byte(r.key), Value: b.Records[0], Headers: []kmsg.Header{{Key: "idempotency-key", Value: value}}}
	if r.tombstone {
		keyed.Value = nil
	}
	keyed.Length = int32(len(keyed.AppendTo(nil)) - 1) // a length of 0 takes one byte
	raw := keyed.AppendTo(b.Bytes()[:rawclient.BatchHeaderSize])
	binary.BigEndian.PutUint32(raw[rawclient.FieldBatchLength:], uint32(len(raw)-rawclient.FieldLeaderEpoch))
	if r.transaction != nil {
		raw[rawclient.FieldAttributes+1] |= rawclient.AttributeTransactional
	}
	rawclient.Seal(raw)
	return raw
}

// newProducer returns a new producer ID, or false if the node did not give one.
func (c *cluster) newProducer(to nodeID) (batch.ProducerID, bool) {
	return newProducerVia(c.roundtrip, to)
}

func newProducerVia(via transport, to nodeID) (batch.ProducerID, bool) {
	resp, _ := via(to, &kmsg.InitProducerIDRequest{Version: 4, ProducerID: -1, ProducerEpoch: -1})
	if r, ok := resp.(*kmsg.InitProducerIDResponse); ok && r.ErrorCode == 0 {
		return batch.ProducerID(r.ProducerID), true
	}
	return 0, false
}

func (c *cluster) newRecord(producer batch.ProducerID, sequence batch.Sequence, age time.Duration) record {
	return record{producer: producer, sequence: sequence, value: c.serial.Add(1), timestamp: (c.now() - age).Truncate(time.Millisecond)}
}

// produce sends a record. The checkers hold every acknowledgment to the same rules, whatever its acks.
func (c *cluster) produce(to nodeID, t topicRef, partition int32, r record) *op {
	return c.produceVia(c.roundtrip, to, t, partition, r)
}

func (c *cluster) produceVia(via transport, to nodeID, t topicRef, partition int32, r record) *op {
	o := &op{
		kind: produce, node: to, topic: t.name, id: t.id, partition: partition,
		value: r.value, timestamp: r.timestamp, key: r.key, tombstone: r.tombstone, transaction: r.transaction,
	}
	req := rawclient.ProduceRequest(cmp.Or(r.version, t.version(13)), rawclient.Topic{Name: t.name, ID: t.id}, partition, r.encode(c.began))
	req.TimeoutMillis = millis(cmp.Or(r.timeout, produceTimeout))
	if r.acksOne {
		req.Acks = 1
	}
	if r.transaction != nil {
		req.TransactionID = &r.transactionalID
	}
	return sendVia(c, via, o, req, func(r *kmsg.ProduceResponse) {
		o.code, o.offset = r.Topics[0].Partitions[0].ErrorCode, r.Topics[0].Partitions[0].BaseOffset
	})
}

// readLog fetches a whole partition of the incarnation t.id.
func (c *cluster) readLog(to nodeID, t topicRef, partition int32) *op {
	final := c.settled.Load()
	resp, _ := c.roundtrip(to, rawclient.ListOffsetsRequest(7, rawclient.Topic{Name: t.name, ID: t.id}, partition, -2))
	earliest, ok := resp.(*kmsg.ListOffsetsResponse)
	if !ok || earliest.Topics[0].Partitions[0].ErrorCode != 0 {
		return &op{kind: fetch, node: to, topic: t.name, id: t.id, partition: partition, code: noResponse}
	}
	return c.readFrom(to, t, partition, earliest.Topics[0].Partitions[0].Offset, final)
}

// readFrom fetches a partition of the incarnation t.id from an offset on. See op for final.
func (c *cluster) readFrom(to nodeID, t topicRef, partition int32, offset int64, final bool) *op {
	o := &op{kind: fetch, node: to, topic: t.name, id: t.id, partition: partition, offset: offset, final: final}
	topic := rawclient.Topic{Name: t.name, ID: t.id}
	return send(c, o, rawclient.FetchRequest(13, topic, partition, batch.Offset(o.offset), 0), func(r *kmsg.FetchResponse) {
		got, err := rawclient.FetchResultOf(r)
		if err != nil {
			c.fail("fetch from %s/%d on %v: %v", t.name, partition, to, err)
			return
		}
		o.code, o.logStart, o.highWatermark = got.Code, int64(got.LogStart), int64(got.HighWatermark)
		for i, b := range got.Batches {
			if int64(b.BaseOffset) != o.offset+int64(i) {
				c.fail("fetch from %s/%d at %d on %v: batch %d has offset %d", t.name, partition, o.offset, to, i, b.BaseOffset)
			}
			value, _, _ := bytes.Cut(b.Records[0], []byte{0})
			o.values = append(o.values, c.parse(string(value)))
		}
	})
}

func (c *cluster) deleteRecords(to nodeID, name string, partition int32, before int64) *op {
	o := &op{kind: deleteRecords, node: to, topic: name, partition: partition, offset: before}
	req := &kmsg.DeleteRecordsRequest{Version: 2, TimeoutMillis: millis(adminTimeout), Topics: []kmsg.DeleteRecordsRequestTopic{
		{Topic: name, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: partition, Offset: before}}},
	}}
	return send(c, o, req, func(r *kmsg.DeleteRecordsResponse) { o.code = r.Topics[0].Partitions[0].ErrorCode })
}

// commitOffset commits a unique offset for partition 0.
func (c *cluster) commitOffset(to nodeID, group string, t topicRef) *op {
	return c.commitOffsetVia(c.roundtrip, to, group, t)
}

func (c *cluster) commitOffsetVia(via transport, to nodeID, group string, t topicRef) *op {
	o := &op{kind: commitOffset, node: to, topic: t.name, id: t.id, group: group, offset: c.serial.Add(1)}
	req := &kmsg.OffsetCommitRequest{Version: t.version(10), Group: group, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: t.name, TopicID: t.id, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: o.offset, LeaderEpoch: -1}}},
	}}
	return sendVia(c, via, o, req, func(r *kmsg.OffsetCommitResponse) { o.code = r.Topics[0].Partitions[0].ErrorCode })
}

// fetchOffset reads the committed offset of partition 0.
func (c *cluster) fetchOffset(to nodeID, group, name string) *op {
	o := &op{kind: fetchOffset, node: to, topic: name, group: group}
	req := &kmsg.OffsetFetchRequest{Version: 7, Group: group, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: name, Partitions: []int32{0}}}}
	return send(c, o, req, func(r *kmsg.OffsetFetchResponse) {
		if o.code = r.ErrorCode; o.ok() {
			o.code, o.offset = r.Topics[0].Partitions[0].ErrorCode, r.Topics[0].Partitions[0].Offset
		}
	})
}

func (c *cluster) parse(text string) int64 {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		c.fail("a response holds a value that no client wrote: %v", err)
	}
	return n
}

func millis(d time.Duration) int32 { return int32(d.Milliseconds()) }

func convert[To, From ~int32](ids []From) []To {
	var converted []To
	for _, id := range ids {
		converted = append(converted, To(id))
	}
	return converted
}
