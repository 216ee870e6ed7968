// Command sarama drives github.com/IBM/sarama for test/conformance.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/IBM/sarama"

	"github.com/oncemq/oncemq/test/conformance/go/dialogue"
)

var codecs = map[string]sarama.CompressionCodec{
	"none": sarama.CompressionNone, "gzip": sarama.CompressionGZIP, "snappy": sarama.CompressionSnappy,
	"lz4": sarama.CompressionLZ4, "zstd": sarama.CompressionZSTD,
}

// idempotent returns the library's defaults plus the settings that idempotence requires, and more
// retries than the default of three.
func idempotent() *sarama.Config {
	cfg := newConfig()
	cfg.Net.MaxOpenRequests = 1
	cfg.Producer.Idempotent = true
	cfg.Producer.RequiredAcks = sarama.WaitForAll
	cfg.Producer.Retry.Max = 100
	cfg.Metadata.Retry.Max = 100 // a record also fails if its leader lookup runs out of retries
	cfg.Producer.Partitioner = sarama.NewManualPartitioner
	cfg.Producer.Return.Successes = true
	return cfg
}

// readConfig returns the settings of the client that serves the read command and the admin requests.
func readConfig() *sarama.Config {
	cfg := newConfig()
	if dialogue.Isolation != "" {
		cfg.Consumer.MaxWaitTime = dialogue.ShortFetchWait
	}
	if dialogue.ReadsCommitted() {
		cfg.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	return cfg
}

func exitOn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "sarama:", err)
		os.Exit(1)
	}
}

func main() {
	var err error
	security, err = dialogue.LoadSecurity()
	exitOn(err)
	cl, err := sarama.NewClient(dialogue.Brokers(), readConfig())
	exitOn(err)
	admin, err := sarama.NewClusterAdminFromClient(cl)
	exitOn(err)
	var m *member
	dialogue.Serve(map[string]dialogue.Command{
		"version": dialogue.Version("github.com/IBM/sarama"),
		"create": func(args []string) ([]string, error) {
			detail := &sarama.TopicDetail{NumPartitions: int32(dialogue.Number(args[1])), ReplicationFactor: -1}
			return nil, admin.CreateTopic(args[0], detail, false)
		},
		"produce": func(args []string) ([]string, error) {
			return nil, produce(args[0], int32(dialogue.Number(args[1])), codecs[args[2]], args[3], func() { dialogue.Pause(args) })
		},
		"send": func(args []string) ([]string, error) {
			return send(args[0], int32(dialogue.Number(args[1])), codecs[args[2]], args[3], args[4] == "idempotent")
		},
		"read": func(args []string) ([]string, error) {
			return read(cl, args[0], int32(dialogue.Number(args[1])), dialogue.Number(args[2]), int(dialogue.Number(args[3])))
		},
		"offset": func(args []string) ([]string, error) {
			at, special := map[string]int64{"earliest": sarama.OffsetOldest, "latest": sarama.OffsetNewest}[args[2]]
			if !special {
				at = dialogue.Number(args[2])
			}
			offset, err := cl.GetOffset(args[0], int32(dialogue.Number(args[1])), at)
			return []string{fmt.Sprint(offset)}, err
		},
		"join": func(args []string) (_ []string, err error) {
			m, err = join(args[0], args[1])
			return nil, err
		},
		"poll":        func([]string) ([]string, error) { return m.poll(), nil },
		"commit":      func([]string) ([]string, error) { return nil, m.commit() },
		"leave":       func([]string) ([]string, error) { return nil, m.group.Close() },
		"group":       func(args []string) ([]string, error) { return group(admin, args[0]) },
		"deletegroup": func(args []string) ([]string, error) { return nil, admin.DeleteConsumerGroup(args[0]) },
		"describe":    func(args []string) ([]string, error) { return describe(admin, args[0]) },
		"setting": func(args []string) ([]string, error) {
			resource := &sarama.ConfigResource{Type: sarama.TopicResource, Name: args[0], ConfigNames: args[1:2]}
			results, err := admin.DescribeConfigs([]*sarama.ConfigResource{resource}, sarama.DescribeConfigsOptions{})
			if err != nil {
				return nil, err
			}
			if len(results) != 1 || len(results[0].Configs) != 1 {
				return nil, fmt.Errorf("want exactly one config %s: %+v", args[1], results)
			}
			return []string{results[0].Configs[0].Value}, nil
		},
		"set": func(args []string) ([]string, error) {
			return nil, admin.IncrementalAlterConfig(sarama.TopicResource, args[0], map[string]sarama.IncrementalAlterConfigsEntry{
				args[1]: {Operation: sarama.IncrementalAlterConfigsOperationSet, Value: &args[2]}}, false)
		},
		"grow": func(args []string) ([]string, error) {
			return nil, admin.CreatePartitions(args[0], int32(dialogue.Number(args[1])), nil, false)
		},
		"trim": func(args []string) ([]string, error) {
			return nil, admin.DeleteRecords(args[0], map[int32]int64{int32(dialogue.Number(args[1])): dialogue.Number(args[2])})
		},
		"delete":   func(args []string) ([]string, error) { return nil, admin.DeleteTopic(args[0]) },
		"transact": func(args []string) ([]string, error) { return nil, transact(args[0], args[1]) },
	})
}

// maxCreateAttempts limits the attempts to create a producer. sarama sends InitProducerID only
// once, regardless of its retry settings, and the response may be lost.
const maxCreateAttempts = 20

func produce(topic string, partition int32, codec sarama.CompressionCodec, path string, pause func()) error {
	values, err := dialogue.Values(path)
	if err != nil {
		return err
	}
	cfg := idempotent()
	cfg.Producer.Compression = codec
	producer, err := sarama.NewSyncProducer(os.Args[1:2], cfg)
	for attempt := 1; err != nil && attempt < maxCreateAttempts; attempt++ {
		producer, err = sarama.NewSyncProducer(os.Args[1:2], cfg)
	}
	if err != nil {
		return fmt.Errorf("create producer: %w", err)
	}
	defer producer.Close()
	for some := range slices.Chunk(values, dialogue.FlushEvery) {
		var messages []*sarama.ProducerMessage
		for _, value := range some {
			messages = append(messages, &sarama.ProducerMessage{Topic: topic, Partition: partition, Value: sarama.StringEncoder(value)})
		}
		if err := producer.SendMessages(messages); err != nil {
			if failed, ok := errors.AsType[sarama.ProducerErrors](err); ok {
				return fmt.Errorf("%w First error: %w", err, failed[0].Err)
			}
			return err
		}
		pause()
	}
	return nil
}

func send(topic string, partition int32, codec sarama.CompressionCodec, path string, isIdempotent bool) (offsets []string, err error) {
	pairs, err := dialogue.Pairs(path)
	if err != nil {
		return nil, err
	}
	cfg := idempotent()
	cfg.Producer.Idempotent, cfg.Producer.Compression = isIdempotent, codec
	cfg.Producer.Flush.Messages, cfg.Producer.Flush.Frequency = dialogue.SendBatch, time.Minute
	producer, err := sarama.NewSyncProducer(os.Args[1:2], cfg)
	if err != nil {
		return nil, fmt.Errorf("create producer: %w", err)
	}
	defer producer.Close()
	for batch := range slices.Chunk(pairs, dialogue.SendBatch) {
		var messages []*sarama.ProducerMessage
		for _, p := range batch {
			messages = append(messages, &sarama.ProducerMessage{Topic: topic, Partition: partition,
				Key: sarama.ByteEncoder(p.Key), Value: sarama.ByteEncoder(p.Value),
				Headers: []sarama.RecordHeader{{Key: []byte(dialogue.KeyHeader), Value: p.Key}}})
		}
		if err := producer.SendMessages(messages); err != nil {
			return nil, err
		}
		for _, m := range messages {
			offsets = append(offsets, fmt.Sprint(m.Offset))
		}
	}
	return offsets, nil
}

func read(cl sarama.Client, topic string, partition int32, from int64, count int) (result []string, err error) {
	consumer, err := sarama.NewConsumerFromClient(cl)
	if err != nil {
		return nil, err
	}
	records, err := consumer.ConsumePartition(topic, partition, from)
	if err != nil {
		return nil, err
	}
	defer records.AsyncClose()
	for len(result) < count {
		r := <-records.Messages()
		result = append(result, fmt.Sprintf("%d %d %s", r.Offset, r.Timestamp.UnixMilli(), r.Value))
	}
	return result, nil
}

// member is a consumer group member. sarama delivers records to one goroutine per partition, in
// sessions that end at each rebalance.
type member struct {
	group   sarama.ConsumerGroup
	records chan delivery
	polled  []delivery
}

type delivery struct {
	session sarama.ConsumerGroupSession
	record  *sarama.ConsumerMessage
}

func join(group, topic string) (*member, error) {
	cfg := newConfig()
	cfg.Consumer.Offsets.Initial = sarama.OffsetOldest
	cfg.Consumer.Offsets.AutoCommit.Enable = false
	cfg.Consumer.Group.Session.Timeout, cfg.Consumer.Group.Heartbeat.Interval = dialogue.SessionTimeout, dialogue.HeartbeatInterval
	consumer, err := sarama.NewConsumerGroup(os.Args[1:2], group, cfg)
	if err != nil {
		return nil, err
	}
	m := &member{group: consumer, records: make(chan delivery)}
	go func() {
		for !errors.Is(err, sarama.ErrClosedConsumerGroup) {
			if err = consumer.Consume(context.Background(), []string{topic}, m); err != nil {
				fmt.Fprintln(os.Stderr, "sarama:", err)
			}
		}
	}()
	return m, nil
}

func (m *member) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (m *member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m *member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		select {
		case m.records <- delivery{session, record}:
		case <-session.Context().Done():
			return nil
		}
	}
	return nil
}

func (m *member) poll() (result []string) {
	m.polled = dialogue.Poll(m.records)
	for _, d := range m.polled {
		result = append(result, fmt.Sprintf("%d %d %s", d.record.Partition, d.record.Offset, d.record.Value))
	}
	return result
}

func (m *member) commit() error {
	for _, d := range m.polled {
		d.session.MarkMessage(d.record, "")
	}
	for _, d := range m.polled[max(0, len(m.polled)-1):] {
		d.session.Commit()
		return d.session.Context().Err() // sarama does not return commit errors
	}
	return nil
}

func group(admin sarama.ClusterAdmin, name string) (result []string, err error) {
	groups, err := admin.DescribeConsumerGroups([]string{name})
	if err != nil {
		return nil, err
	}
	offsets, err := admin.ListConsumerGroupOffsets(name, nil)
	if err != nil {
		return nil, err
	}
	for _, partitions := range offsets.Blocks {
		for partition, row := range partitions {
			result = append(result, fmt.Sprintf("%d %d", partition, row.Offset))
		}
	}
	slices.Sort(result)
	return append([]string{groups[0].State}, result...), nil
}

func describe(admin sarama.ClusterAdmin, topic string) (result []string, err error) {
	topics, err := admin.DescribeTopics([]string{topic})
	if err != nil {
		return nil, err
	}
	for _, t := range topics {
		if t.Err != sarama.ErrNoError {
			return nil, t.Err
		}
		slices.SortFunc(t.Partitions, func(a, b *sarama.PartitionMetadata) int { return int(a.ID - b.ID) })
		for _, p := range t.Partitions {
			result = append(result, fmt.Sprintf("%d %d", p.ID, p.Leader))
		}
	}
	return result, nil
}

func transact(topic, id string) error {
	cfg := idempotent()
	cfg.Producer.Transaction.ID = id
	producer, err := sarama.NewSyncProducer(os.Args[1:2], cfg)
	if err != nil {
		return fmt.Errorf("create producer: %w", err)
	}
	defer producer.Close()
	if err := producer.BeginTxn(); err != nil {
		return fmt.Errorf("begin: %w", err)
	}
	if _, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder("never")}); err != nil {
		return fmt.Errorf("produce: %w", err)
	}
	return producer.CommitTxn()
}
