package main

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/compat"
)

const recordsPerBatch = 2

// producer writes to one partition. An ID of -1 means no idempotence.
type producer struct {
	topic     string
	partition int32
	id        batch.ProducerID
	epoch     batch.Epoch
	sequence  batch.Sequence
	codec     *codectest.Codec // nil: no compression
	keys      keys
	last      int // the index of its last batch with sameKeys, or 0
}

// keys selects the keys of a producer's records.
type keys int

const (
	noKeys     keys = iota
	uniqueKeys      // each record's key is its value
	sameKeys        // each batch replaces the records of the one before
)

func recordValue(topic string, partition int32, offset int64) string {
	return fmt.Sprintf("%s/%d@%d", topic, partition, offset)
}

func (w *workload) newProducerID(node int) (id int64) {
	w.do("get a producer ID", func() (err error) {
		id, err = w.client.NewProducerID(w.ctx, node)
		return err
	})
	w.manifest.ProducerIDs = append(w.manifest.ProducerIDs, id)
	return id
}

// newProducer returns an idempotent producer. The nodes take turns issuing the IDs.
func (w *workload) newProducer(topic string, partition int32) *producer {
	id := w.newProducerID(len(w.manifest.ProducerIDs) % w.manifest.Nodes)
	return &producer{topic: topic, partition: partition, id: batch.ProducerID(id)}
}

// send produces n batches, one at a time.
func (w *workload) send(p *producer, n int) {
	for range n {
		w.do("produce to "+p.topic, func() error { return w.sendBatch(p) })
	}
}

func (w *workload) sendBatch(p *producer) error {
	log := w.manifest.Topics[p.topic].Partitions[p.partition]
	b := rawclient.Idempotent(p.id, p.epoch, p.sequence)
	for i := range int64(recordsPerBatch) {
		b.Records = append(b.Records, []byte(recordValue(p.topic, p.partition, log.EndOffset+i)))
		switch p.keys {
		case uniqueKeys:
			b.Keys = b.Records
		case sameKeys:
			b.Keys = append(b.Keys, fmt.Append(nil, i))
		case noKeys:
		}
	}
	w.timestamp++
	b.Timestamp = w.timestamp
	raw := b.Bytes()
	if p.codec != nil {
		raw = p.codec.Compress(raw)
	}
	offset, err := w.client.Produce(w.ctx, p.topic, p.partition, raw)
	if err != nil {
		return err
	}
	stored, err := w.client.Fetch(w.ctx, p.topic, p.partition, offset)
	if err != nil {
		return err
	}
	if offset != log.EndOffset || len(stored) != 1 {
		return fmt.Errorf("%d batches from offset %d, want 1 from %d", len(stored), offset, log.EndOffset)
	}
	epoch := int32(binary.BigEndian.Uint32(stored[0][rawclient.FieldLeaderEpoch:]))
	if p.keys == sameKeys {
		if p.last > 0 {
			log.Batches[p.last].Replaced = true
		}
		p.last = len(log.Batches)
	}
	log.Batches = append(log.Batches, compat.Batch{Offset: offset, LeaderEpoch: epoch, Sent: raw})
	log.EndOffset += recordsPerBatch
	if p.id >= 0 {
		p.sequence += recordsPerBatch
	}
	return nil
}

func (w *workload) trim(topic string, partition int32, before batch.Offset) {
	w.do("trim "+topic, func() error {
		w.manifest.Topics[topic].Partitions[partition].LogStart = int64(before)
		return w.client.OnLeader(w.ctx, topic, partition, func(conn *rawclient.Client) error {
			_, err := conn.DeleteRecords(rawclient.Topic{Name: topic}, partition, before)
			return err
		})
	})
}

// createTopic creates a topic. A replication factor of -1 means the default.
func (w *workload) createTopic(name string, partitions int32, replication int16, configs map[string]string) {
	w.do("create "+name, func() error {
		values := map[string]*string{}
		for key, value := range configs {
			values[key] = &value
		}
		created, err := w.client.Admin.CreateTopic(w.ctx, partitions, replication, values, name)
		w.manifest.Topics[name] = &compat.Topic{ID: created.ID[:], Configs: map[string]string{}}
		maps.Copy(w.manifest.Topics[name].Configs, configs)
		return err
	})
	w.noteNewPartitions(name, int(partitions))
}

func (w *workload) growTopic(name string, partitions int) {
	w.do("add partitions to "+name, func() error {
		grown, err := w.client.Admin.UpdatePartitions(w.ctx, partitions, name)
		return cmp.Or(err, grown.Error())
	})
	w.noteNewPartitions(name, partitions)
}

// noteNewPartitions waits until a topic has count partitions and adds the new ones to the manifest.
func (w *workload) noteNewPartitions(name string, count int) {
	w.do("describe "+name, func() error {
		m, err := w.client.Admin.Metadata(w.ctx, name)
		if err != nil {
			return err
		}
		topic, described := w.manifest.Topics[name], m.Topics[name]
		if len(described.Partitions) != count || described.ID != kadm.TopicID(topic.ID) {
			return kerr.UnknownTopicOrPartition
		}
		for _, p := range described.Partitions.Sorted()[len(topic.Partitions):] {
			topic.Partitions = append(topic.Partitions, &compat.Partition{Replicas: p.Replicas})
		}
		return nil
	})
}

// deleteTopic deletes a topic, and with it the offsets committed for it.
func (w *workload) deleteTopic(name string) {
	w.do("delete "+name, func() error {
		delete(w.manifest.Topics, name)
		for _, commits := range w.manifest.Groups {
			maps.DeleteFunc(commits, func(key string, _ compat.Commit) bool { return strings.HasPrefix(key, name+"/") })
		}
		_, err := w.client.Admin.DeleteTopic(w.ctx, name)
		return err
	})
}

// alterTopic sets a topic config, or deletes it if value is "".
func (w *workload) alterTopic(topic, name, value string) {
	w.do("alter "+topic, func() error {
		change := kadm.AlterConfig{Op: kadm.SetConfig, Name: name, Value: &value}
		w.manifest.Topics[topic].Configs[name] = value
		if value == "" {
			change = kadm.AlterConfig{Op: kadm.DeleteConfig, Name: name}
			delete(w.manifest.Topics[topic].Configs, name)
		}
		return alterError(w.client.Admin.AlterTopicConfigs(w.ctx, []kadm.AlterConfig{change}, topic))
	})
}

// setBrokerConfig sets a dynamic config of the node with the given ID, or of all nodes if it is "".
func (w *workload) setBrokerConfig(node, name, value string) {
	w.do("set "+name, func() error {
		var nodes []int32
		if id, err := strconv.ParseInt(node, 10, 32); err == nil {
			nodes = append(nodes, int32(id))
		}
		if w.manifest.BrokerConfigs[node] == nil {
			w.manifest.BrokerConfigs[node] = map[string]string{}
		}
		w.manifest.BrokerConfigs[node][name] = value
		change := kadm.AlterConfig{Op: kadm.SetConfig, Name: name, Value: &value}
		return alterError(w.client.Admin.AlterBrokerConfigs(w.ctx, []kadm.AlterConfig{change}, nodes...))
	})
}

func alterError(responses kadm.AlterConfigsResponses, err error) error {
	for _, r := range responses {
		err = cmp.Or(err, r.Err)
	}
	return err
}

// commit commits an offset without joining the group.
func (w *workload) commit(group, topic string, partition int32, offset int64, metadata string) {
	w.do("commit in "+group, func() error {
		epoch := w.manifest.Topics[topic].Partitions[partition].Batches[0].LeaderEpoch
		w.noteCommit(group, topic, partition, compat.Commit{Offset: offset, LeaderEpoch: epoch, Metadata: metadata})
		var offsets kadm.Offsets
		offsets.Add(kadm.Offset{Topic: topic, Partition: partition, At: offset, LeaderEpoch: epoch, Metadata: metadata})
		committed, err := w.client.Admin.CommitOffsets(w.ctx, group, offsets)
		return cmp.Or(err, committed.Error())
	})
}

// consumeInGroup joins a group, commits the first record of partition 0 and leaves, so that the
// group's metadata is stored too.
func (w *workload) consumeInGroup(group, topic string) {
	w.do("consume in "+group, func() error {
		cl, err := kgo.NewClient(kgo.SeedBrokers(w.cluster.Addrs()...), kgo.ConsumerGroup(group),
			kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())
		if err != nil {
			return err
		}
		defer cl.Close()
		fetches := cl.PollRecords(w.ctx, 1)
		if fetches.NumRecords() == 0 {
			return errors.Join(errors.New("no records"), fetches.Err())
		}
		r := fetches.Records()[0]
		member, _ := cl.GroupMetadata() // franz-go commits it as the metadata
		w.noteCommit(group, topic, r.Partition, compat.Commit{Offset: r.Offset + 1, LeaderEpoch: r.LeaderEpoch, Metadata: member})
		return cl.CommitRecords(w.ctx, r)
	})
}

func (w *workload) noteCommit(group, topic string, partition int32, c compat.Commit) {
	if w.manifest.Groups[group] == nil {
		w.manifest.Groups[group] = map[string]compat.Commit{}
	}
	w.manifest.Groups[group][fmt.Sprintf("%s/%d", topic, partition)] = c
}

func (w *workload) deleteGroup(group string) {
	w.do("delete "+group, func() error {
		delete(w.manifest.Groups, group)
		deleted, err := w.client.Admin.DeleteGroup(w.ctx, group)
		return cmp.Or(err, deleted.Err)
	})
}
