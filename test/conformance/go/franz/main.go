// Command franz drives github.com/twmb/franz-go for test/conformance.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/test/conformance/go/dialogue"
)

var codecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
	"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

// client uses the library's defaults except for AlwaysRetryEOF. Without it, franz-go takes a close
// before the first response to mean that TLS is required, and fails.
func client(opts ...kgo.Opt) (*kgo.Client, error) {
	secure, err := securityOptions()
	if err != nil {
		return nil, err
	}
	return kgo.NewClient(append(slices.Concat(opts, secure), kgo.SeedBrokers(dialogue.Brokers()...), kgo.AlwaysRetryEOF())...)
}

func main() {
	ctx := context.Background()
	cl, err := client()
	if err != nil {
		fmt.Fprintln(os.Stderr, "franz:", err)
		os.Exit(1)
	}
	defer cl.Close()
	admin := kadm.NewClient(cl)
	var member *kgo.Client // of a consumer group
	var changes changeLog  // of its assignment
	dialogue.Serve(map[string]dialogue.Command{
		"version": dialogue.Version("github.com/twmb/franz-go"),
		"create": func(args []string) ([]string, error) {
			_, err := admin.CreateTopic(ctx, int32(dialogue.Number(args[1])), -1, nil, args[0])
			return nil, err
		},
		"produce": func(args []string) ([]string, error) {
			return nil, produce(ctx, args[0], int32(dialogue.Number(args[1])), codecs[args[2]], args[3], func() { dialogue.Pause(args) })
		},
		"send":    func(args []string) ([]string, error) { return send(ctx, args) },
		"pay":     func(args []string) ([]string, error) { return pay(ctx, args) },
		"deliver": func(args []string) ([]string, error) { return deliver(ctx, args) },
		"read": func(args []string) ([]string, error) {
			return read(ctx, args[0], int32(dialogue.Number(args[1])), dialogue.Number(args[2]), int(dialogue.Number(args[3])))
		},
		"drain": func(args []string) ([]string, error) {
			return drain(ctx, admin, args[0], int32(dialogue.Number(args[1])), dialogue.Number(args[2]))
		},
		"offset": func(args []string) ([]string, error) {
			return offset(ctx, admin, args[0], int32(dialogue.Number(args[1])), args[2])
		},
		"join": func(args []string) (_ []string, err error) {
			member, err = join(args[0], args[1])
			return nil, err
		},
		"subscribe": func(args []string) (_ []string, err error) {
			member, err = subscribe(args[0], args[1], args[2:], &changes)
			return nil, err
		},
		"changes": changes.take,
		"poll":    func([]string) ([]string, error) { return poll(ctx, member) },
		"commit": func([]string) ([]string, error) {
			defer member.AllowRebalance()
			return nil, member.CommitUncommittedOffsets(ctx)
		},
		"leave": func([]string) ([]string, error) {
			member.CloseAllowingRebalance()
			return nil, nil
		},
		"group": func(args []string) ([]string, error) { return group(ctx, admin, args[0]) },
		"deletegroup": func(args []string) ([]string, error) {
			_, err := admin.DeleteGroup(ctx, args[0])
			return nil, err
		},
		"describe": func(args []string) ([]string, error) { return describe(ctx, admin, args[0]) },
		"setting":  func(args []string) ([]string, error) { return setting(ctx, admin, args[0], args[1]) },
		"set":      func(args []string) ([]string, error) { return nil, set(ctx, admin, args[0], args[1], args[2]) },
		"grow": func(args []string) ([]string, error) {
			rows, err := admin.UpdatePartitions(ctx, int(dialogue.Number(args[1])), args[0])
			return nil, errors.Join(err, rows.Error())
		},
		"trim": func(args []string) ([]string, error) {
			return nil, trim(ctx, admin, args[0], int32(dialogue.Number(args[1])), dialogue.Number(args[2]))
		},
		"delete": func(args []string) ([]string, error) {
			rows, err := admin.DeleteTopics(ctx, args[0])
			return nil, errors.Join(err, rows.Error())
		},
		"transact": func(args []string) ([]string, error) { return nil, transact(ctx, args[0], args[1]) },
	})
}

func produce(ctx context.Context, topic string, partition int32, codec kgo.CompressionCodec, path string, pause func()) error {
	values, err := dialogue.Values(path)
	if err != nil {
		return err
	}
	cl, err := client(kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(codec))
	if err != nil {
		return err
	}
	defer cl.Close()
	for some := range slices.Chunk(values, dialogue.FlushEvery) {
		var records []*kgo.Record
		for _, value := range some {
			records = append(records, &kgo.Record{Value: []byte(value), Partition: partition})
		}
		if err := cl.ProduceSync(ctx, records...).FirstErr(); err != nil {
			return err
		}
		pause()
	}
	return nil
}

func send(ctx context.Context, args []string) (offsets []string, err error) {
	topic, partition, codec, idempotent := args[0], int32(dialogue.Number(args[1])), codecs[args[2]], args[4] == "idempotent"
	pairs, err := dialogue.Pairs(args[3])
	if err != nil {
		return nil, err
	}
	batched := make(batchedHook, dialogue.SendBatch)
	opts := []kgo.Opt{kgo.ManualFlushing(), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(codec), kgo.WithHooks(batched)}
	if !idempotent {
		opts = append(opts, kgo.DisableIdempotentWrite())
	}
	cl, err := client(opts...)
	if err != nil {
		return nil, err
	}
	defer func() { cl.Close() }()

	for batch := range slices.Chunk(pairs, dialogue.SendBatch) {
		// Without idempotence, the client's sender waits for each response, and then takes whatever
		// has been produced. That would split the next batch, so each gets a new client.
		if !idempotent {
			next, err := client(opts...)
			if err != nil {
				return nil, err
			}
			cl.Close()
			cl = next
		}

		var records []*kgo.Record
		for _, p := range batch {
			records = append(records, &kgo.Record{Topic: topic, Partition: partition, Key: p.Key, Value: p.Value,
				Headers: []kgo.RecordHeader{{Key: dialogue.KeyHeader, Value: p.Key}}})
		}
		if err := sendBatch(ctx, cl, batched, records); err != nil {
			return nil, err
		}
		for _, r := range records {
			offsets = append(offsets, fmt.Sprint(r.Offset))
		}
	}
	return offsets, nil
}

// batchedHook gets an element for each record that has joined a batch.
type batchedHook chan struct{}

// OnProduceRecordPartitioned implements kgo.HookProduceRecordPartitioned.
func (h batchedHook) OnProduceRecordPartitioned(*kgo.Record, int32) { h <- struct{}{} }

// sendBatch flushes only when all records are in the batch. An earlier flush can split it.
func sendBatch(ctx context.Context, cl *kgo.Client, batched batchedHook, records []*kgo.Record) error {
	results := make(chan error, len(records))
	for _, r := range records {
		cl.Produce(ctx, r, func(_ *kgo.Record, err error) { results <- err })
	}
	for range records {
		select {
		case <-batched:
		case err := <-results:
			return err
		}
	}

	err := cl.Flush(ctx)
	for range records {
		err = errors.Join(err, <-results)
	}
	return err
}

func pay(ctx context.Context, args []string) (places []string, err error) {
	topic, partition, header := args[0], int32(dialogue.Number(args[1])), args[2]
	pairs, err := dialogue.Pairs(args[3])
	if err != nil {
		return nil, err
	}
	var opts []kgo.Opt
	if partition >= 0 {
		opts = append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	cl, err := client(opts...)
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	for some := range slices.Chunk(pairs, dialogue.FlushEvery) {
		var records []*kgo.Record
		for _, p := range some {
			if len(p.Key) == 0 {
				p.Key = nil
			}
			id, _, _ := strings.Cut(string(p.Value), "=")
			records = append(records, &kgo.Record{Topic: topic, Partition: partition, Key: p.Key, Value: p.Value,
				Headers: []kgo.RecordHeader{{Key: header, Value: []byte(id)}}})
		}
		if err := cl.ProduceSync(ctx, records...).FirstErr(); err != nil {
			return nil, err
		}
		for _, r := range records {
			places = append(places, fmt.Sprint(r.Partition, r.Offset))
		}
	}
	return places, nil
}

// reader returns a client that consumes one partition from an offset.
func reader(topic string, partition int32, from int64, opts ...kgo.Opt) (*kgo.Client, error) {
	opts = append(opts, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().At(from)}}))
	if dialogue.Isolation != "" {
		opts = append(opts, kgo.FetchMaxWait(dialogue.ShortFetchWait))
	}
	if dialogue.ReadsCommitted() {
		opts = append(opts, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	return client(opts...)
}

func formatRecord(r *kgo.Record) string {
	return fmt.Sprintf("%d %d %s", r.Offset, r.Timestamp.UnixMilli(), r.Value)
}

func read(ctx context.Context, topic string, partition int32, from int64, count int) (result []string, err error) {
	cl, err := reader(topic, partition, from)
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	for len(result) < count {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return result, err
		}
		for _, r := range fetches.Records() {
			result = append(result, formatRecord(r))
		}
	}
	return result[:count], nil
}

// drain keeps control records, because franz-go shows its position only through the records that
// it returns.
func drain(ctx context.Context, admin *kadm.Client, topic string, partition int32, position int64) (result []string, err error) {
	ends, err := admin.ListEndOffsets(ctx, topic)
	if err := errors.Join(err, ends.Error()); err != nil {
		return nil, err
	}
	cl, err := reader(topic, partition, position, kgo.KeepControlRecords())
	if err != nil {
		return nil, err
	}
	defer cl.Close()

	for position < ends[topic][partition].Offset {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return result, err
		}
		for _, r := range fetches.Records() {
			position = r.Offset + 1
			if !r.Attrs.IsControl() {
				result = append(result, formatRecord(r))
			}
		}
	}
	return append(result, fmt.Sprint(position)), nil
}

func offset(ctx context.Context, admin *kadm.Client, topic string, partition int32, at string) ([]string, error) {
	var rows kadm.ListedOffsets
	var err error
	switch at {
	case "earliest":
		rows, err = admin.ListStartOffsets(ctx, topic)
	case "latest":
		rows, err = admin.ListEndOffsets(ctx, topic)
	default:
		rows, err = admin.ListOffsetsAfterMilli(ctx, dialogue.Number(at), topic)
	}
	row, _ := rows.Lookup(topic, partition)
	return []string{fmt.Sprint(row.Offset)}, errors.Join(err, row.Err)
}

// join blocks rebalances between a poll and its commit. With other franz-go members it uses the
// default cooperative balancer; range is the one that it shares with other clients.
func join(group, topic string) (*kgo.Client, error) {
	return client(kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.SessionTimeout(dialogue.SessionTimeout), kgo.HeartbeatInterval(dialogue.HeartbeatInterval),
		kgo.Balancers(kgo.CooperativeStickyBalancer(), kgo.RangeBalancer()), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll())
}

func poll(ctx context.Context, member *kgo.Client) (result []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, dialogue.PollTimeout)
	defer cancel()
	fetches := member.PollFetches(ctx)
	for _, r := range fetches.Records() {
		result = append(result, fmt.Sprintf("%d %d %s", r.Partition, r.Offset, r.Value))
	}
	if err := fetches.Err(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return result, err
	}
	return result, nil
}

func group(ctx context.Context, admin *kadm.Client, name string) (result []string, err error) {
	groups, err := admin.DescribeGroups(ctx, name)
	if err != nil {
		return nil, err
	}
	offsets, err := admin.FetchOffsets(ctx, name)
	for _, row := range offsets.Sorted() {
		result = append(result, fmt.Sprintf("%d %d", row.Partition, row.At))
	}
	return append([]string{groups[name].State}, result...), errors.Join(err, groups[name].Err)
}

func describe(ctx context.Context, admin *kadm.Client, topic string) (result []string, err error) {
	topics, err := admin.ListTopics(ctx, topic)
	if err != nil {
		return nil, err
	}
	for _, p := range topics[topic].Partitions.Sorted() {
		result = append(result, fmt.Sprintf("%d %d", p.Partition, p.Leader))
	}
	return result, topics[topic].Err
}

func setting(ctx context.Context, admin *kadm.Client, topic, name string) ([]string, error) {
	rows, err := admin.DescribeTopicConfigs(ctx, topic)
	if err != nil {
		return nil, err
	}
	row, err := rows.On(topic, nil)
	if err != nil {
		return nil, err
	}
	for _, c := range row.Configs {
		if c.Key == name {
			return []string{c.MaybeValue()}, row.Err
		}
	}
	return nil, errors.Join(row.Err, fmt.Errorf("no setting %s", name))
}

func set(ctx context.Context, admin *kadm.Client, topic, name, value string) error {
	rows, err := admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: name, Value: &value}}, topic)
	for _, row := range rows {
		err = errors.Join(err, row.Err)
	}
	return err
}

func transact(ctx context.Context, topic, id string) error {
	cl, err := client(kgo.TransactionalID(id), kgo.DefaultProduceTopic(topic))
	if err != nil {
		return err
	}
	defer cl.Close()
	if err := cl.BeginTransaction(); err != nil {
		return fmt.Errorf("begin: %w", err)
	}
	if err := cl.ProduceSync(ctx, kgo.StringRecord("never")).FirstErr(); err != nil {
		return fmt.Errorf("produce: %w", err)
	}
	return cl.EndTransaction(ctx, kgo.TryCommit)
}

func trim(ctx context.Context, admin *kadm.Client, topic string, partition int32, offset int64) error {
	var before kadm.Offsets
	before.Add(kadm.Offset{Topic: topic, Partition: partition, At: offset})
	rows, err := admin.DeleteRecords(ctx, before)
	return errors.Join(err, rows.Error())
}
