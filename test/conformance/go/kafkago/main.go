// Command kafkago drives github.com/segmentio/kafka-go for test/conformance.
package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/oncemq/oncemq/test/conformance/go/dialogue"
)

// fetchWait replaces the default of 10 s, because closing a reader waits for its last fetch.
const fetchWait = 100 * time.Millisecond

var codecs = map[string]kafka.Compression{"gzip": kafka.Gzip, "snappy": kafka.Snappy, "lz4": kafka.Lz4, "zstd": kafka.Zstd}

func connect(ctx context.Context) *kafka.Client {
	// By default the client caches metadata for 6 s. The TTL is also the timeout of its metadata
	// requests, and admin requests fail until the first one has succeeded.
	cl := &kafka.Client{Addr: kafka.TCP(dialogue.Brokers()...), Transport: &kafka.Transport{MetadataTTL: 500 * time.Millisecond}}
	for range 100 {
		if _, err := cl.Metadata(ctx, &kafka.MetadataRequest{}); err == nil {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	return cl
}

func main() {
	ctx := context.Background()
	cl := connect(ctx)
	writer := newAdvisedWriter()
	var member *kafka.Reader // of a consumer group
	var polled []kafka.Message
	dialogue.Serve(map[string]dialogue.Command{
		"version": dialogue.Version("github.com/segmentio/kafka-go"),
		"repeats": func([]string) ([]string, error) { return []string{"its producer is not idempotent"}, nil },
		"create": func(args []string) ([]string, error) {
			topic := kafka.TopicConfig{Topic: args[0], NumPartitions: int(dialogue.Number(args[1])), ReplicationFactor: 1}
			resp, err := cl.CreateTopics(ctx, &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{topic}})
			return nil, failed(err, func() error { return resp.Errors[args[0]] })
		},
		"produce": func(args []string) ([]string, error) {
			return nil, produce(ctx, args[0], int(dialogue.Number(args[1])), codecs[args[2]], args[3])
		},
		"send": func(args []string) ([]string, error) {
			return send(ctx, args[0], int(dialogue.Number(args[1])), codecs[args[2]], args[3])
		},
		"deliver": func(args []string) ([]string, error) { return deliver(ctx, writer, args) },
		"read": func(args []string) ([]string, error) {
			return read(ctx, args[0], int(dialogue.Number(args[1])), dialogue.Number(args[2]), int(dialogue.Number(args[3])))
		},
		"offset": func(args []string) ([]string, error) {
			return offset(ctx, cl, args[0], int(dialogue.Number(args[1])), args[2])
		},
		// By default the client backs off for 5 s after each rebalance.
		"join": func(args []string) ([]string, error) {
			member = kafka.NewReader(kafka.ReaderConfig{Brokers: os.Args[1:2], GroupID: args[0], Topic: args[1], StartOffset: kafka.FirstOffset,
				SessionTimeout: dialogue.SessionTimeout, HeartbeatInterval: dialogue.HeartbeatInterval,
				JoinGroupBackoff: dialogue.HeartbeatInterval / 2, MaxWait: fetchWait})
			return nil, nil
		},
		"poll": func([]string) (result []string, err error) {
			polled, err = poll(ctx, member)
			for _, r := range polled {
				result = append(result, fmt.Sprintf("%d %d %s", r.Partition, r.Offset, r.Value))
			}
			return result, err
		},
		// During a rebalance this waits for the next assignment and may then commit another
		// member's partitions.
		"commit": func([]string) ([]string, error) {
			return nil, errors.Join(member.CommitMessages(ctx, polled...), dialogue.ErrUnsupported)
		},
		"leave": func([]string) ([]string, error) { return nil, member.Close() },
		"group": func(args []string) ([]string, error) { return group(ctx, cl, args[0]) },
		"deletegroup": func(args []string) ([]string, error) {
			resp, err := cl.DeleteGroups(ctx, &kafka.DeleteGroupsRequest{GroupIDs: args})
			return nil, failed(err, func() error { return resp.Errors[args[0]] })
		},
		"describe": func(args []string) ([]string, error) { return describe(ctx, cl, args[0]) },
		"setting":  func(args []string) ([]string, error) { return setting(ctx, cl, args[0], args[1]) },
		"set": func(args []string) ([]string, error) {
			resp, err := cl.IncrementalAlterConfigs(ctx, &kafka.IncrementalAlterConfigsRequest{
				Resources: []kafka.IncrementalAlterConfigsRequestResource{{ResourceType: kafka.ResourceTypeTopic, ResourceName: args[0],
					Configs: []kafka.IncrementalAlterConfigsRequestConfig{{Name: args[1], Value: args[2]}}}}})
			return nil, failed(err, func() error { return resp.Resources[0].Error })
		},
		"grow": func(args []string) ([]string, error) {
			resp, err := cl.CreatePartitions(ctx, &kafka.CreatePartitionsRequest{
				Topics: []kafka.TopicPartitionsConfig{{Name: args[0], Count: int32(dialogue.Number(args[1]))}}})
			return nil, failed(err, func() error { return resp.Errors[args[0]] })
		},
		"delete": func(args []string) ([]string, error) {
			resp, err := cl.DeleteTopics(ctx, &kafka.DeleteTopicsRequest{Topics: args})
			return nil, failed(err, func() error { return resp.Errors[args[0]] })
		},
		"transact": func(args []string) ([]string, error) {
			resp, err := cl.InitProducerID(ctx, &kafka.InitProducerIDRequest{TransactionalID: args[1], TransactionTimeoutMs: 60000})
			return nil, failed(err, func() error { return resp.Error })
		},
	})
}

// failed returns err, or else the error inside the response.
func failed(err error, inside func() error) error {
	if err != nil {
		return err
	}
	return inside()
}

func produce(ctx context.Context, topic string, partition int, codec kafka.Compression, path string) error {
	values, err := dialogue.Values(path)
	if err != nil {
		return err
	}
	w := &kafka.Writer{Addr: kafka.TCP(os.Args[1]), Topic: topic, Compression: codec, RequiredAcks: kafka.RequireAll,
		BatchSize: dialogue.FlushEvery, Balancer: kafka.BalancerFunc(func(kafka.Message, ...int) int { return partition })}
	for some := range slices.Chunk(values, dialogue.FlushEvery) {
		var messages []kafka.Message
		for _, value := range some {
			messages = append(messages, kafka.Message{Value: []byte(value)})
		}
		if err := w.WriteMessages(ctx, messages...); err != nil {
			return errors.Join(err, w.Close())
		}
	}
	return w.Close()
}

// send is never idempotent.
func send(ctx context.Context, topic string, partition int, codec kafka.Compression, path string) (offsets []string, err error) {
	pairs, err := dialogue.Pairs(path)
	if err != nil {
		return nil, err
	}
	w := &kafka.Writer{Addr: kafka.TCP(os.Args[1]), Topic: topic, Compression: codec, RequiredAcks: kafka.RequireAll,
		BatchSize: dialogue.SendBatch, Balancer: kafka.BalancerFunc(func(kafka.Message, ...int) int { return partition })}
	w.Completion = func(messages []kafka.Message, _ error) { // WriteMessages waits for this, and returns the error
		for _, m := range messages {
			offsets = append(offsets, fmt.Sprint(m.Offset))
		}
	}
	var messages []kafka.Message
	for _, p := range pairs {
		messages = append(messages, kafka.Message{Key: p.Key, Value: p.Value, Headers: []kafka.Header{{Key: dialogue.KeyHeader, Value: p.Key}}})
	}
	err = errors.Join(w.WriteMessages(ctx, messages...), w.Close())
	return offsets, err
}

func read(ctx context.Context, topic string, partition int, from int64, count int) (result []string, err error) {
	config := kafka.ReaderConfig{Brokers: os.Args[1:2], Topic: topic, Partition: partition, MaxWait: fetchWait}
	if dialogue.ReadsCommitted() {
		config.IsolationLevel = kafka.ReadCommitted
	}

	r := kafka.NewReader(config)
	defer r.Close()
	if err := r.SetOffset(from); err != nil {
		return nil, err
	}
	for len(result) < count {
		m, err := r.ReadMessage(ctx)
		if err != nil {
			return result, err
		}
		result = append(result, fmt.Sprintf("%d %d %s", m.Offset, m.Time.UnixMilli(), m.Value))
	}
	return result, nil
}

func offset(ctx context.Context, cl *kafka.Client, topic string, partition int, at string) ([]string, error) {
	var request kafka.OffsetRequest
	switch at {
	case "earliest":
		request = kafka.FirstOffsetOf(partition)
	case "latest":
		request = kafka.LastOffsetOf(partition)
	default:
		request = kafka.TimeOffsetOf(partition, time.UnixMilli(dialogue.Number(at)))
	}
	resp, err := cl.ListOffsets(ctx, &kafka.ListOffsetsRequest{Topics: map[string][]kafka.OffsetRequest{topic: {request}}})
	if err != nil {
		return nil, err
	}
	row := resp.Topics[topic][0]
	offset := max(row.FirstOffset, row.LastOffset) // the other one is -1
	for found := range maps.Keys(row.Offsets) {
		offset = found
	}
	return []string{fmt.Sprint(offset)}, row.Error
}

// poll waits for the first record and then takes only those that follow immediately.
func poll(ctx context.Context, member *kafka.Reader) (some []kafka.Message, err error) {
	for within := dialogue.PollTimeout; len(some) < dialogue.MaxPollRecords; within = dialogue.PollTimeout / 20 {
		ctx, cancel := context.WithTimeout(ctx, within)
		m, err := member.FetchMessage(ctx)
		cancel()
		if errors.Is(err, context.DeadlineExceeded) {
			break
		}
		if err != nil {
			return some, err
		}
		some = append(some, m)
	}
	return some, nil
}

func group(ctx context.Context, cl *kafka.Client, name string) (result []string, err error) {
	groups, err := cl.DescribeGroups(ctx, &kafka.DescribeGroupsRequest{GroupIDs: []string{name}})
	if err != nil {
		return nil, err
	}
	offsets, err := cl.OffsetFetch(ctx, &kafka.OffsetFetchRequest{GroupID: name})
	if err != nil {
		return nil, err
	}
	for _, partitions := range offsets.Topics {
		for _, row := range partitions {
			result = append(result, fmt.Sprintf("%d %d", row.Partition, row.CommittedOffset))
		}
	}
	slices.Sort(result)
	return append([]string{groups.Groups[0].GroupState}, result...), errors.Join(groups.Groups[0].Error, offsets.Error)
}

func describe(ctx context.Context, cl *kafka.Client, topic string) (result []string, err error) {
	found, err := cl.Metadata(ctx, &kafka.MetadataRequest{Topics: []string{topic}})
	if err != nil {
		return nil, err
	}
	partitions := found.Topics[0].Partitions
	slices.SortFunc(partitions, func(a, b kafka.Partition) int { return a.ID - b.ID })
	for _, p := range partitions {
		result = append(result, fmt.Sprintf("%d %d", p.ID, p.Leader.ID))
	}
	return result, found.Topics[0].Error
}

func setting(ctx context.Context, cl *kafka.Client, topic, name string) ([]string, error) {
	found, err := cl.DescribeConfigs(ctx, &kafka.DescribeConfigsRequest{
		Resources: []kafka.DescribeConfigRequestResource{{ResourceType: kafka.ResourceTypeTopic, ResourceName: topic, ConfigNames: []string{name}}}})
	if err != nil {
		return nil, err
	}
	if row := found.Resources[0]; row.Error != nil || len(row.ConfigEntries) != 1 {
		return nil, fmt.Errorf("want exactly one config %s: %+v", name, row)
	}
	return []string{found.Resources[0].ConfigEntries[0].ConfigValue}, nil
}
