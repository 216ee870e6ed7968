package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// gapEnd is a topic with one partition that ends with a gap.
type gapEnd struct {
	topic string
	// values has what a read_committed consumer gets at each offset, or "" in a gap.
	values []string
}

// writeGapEnds adds topics that end with a transaction marker, with aborted records and with an
// accepted loss. It restarts the broker.
func (t *compactedTopic) writeGapEnds(ctx context.Context) ([]gapEnd, error) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout+commandTimeout)
	defer cancel()
	if err := brokerproc.EnableTransactions(ctx, t.cluster.Addr(0)); err != nil {
		return nil, err
	}

	// Each value fills a block of the compacted prefix, which is the unit of a loss.
	const blockBytes = 64 << 10
	kept, lost := strings.Repeat("k", blockBytes), strings.Repeat("l", blockBytes)

	ends := []gapEnd{
		{topic: "committed", values: []string{"a", "b", ""}},
		{topic: "aborted", values: []string{"a", "", ""}},
		{topic: "lost", values: []string{kept, "", ""}},
	}
	return ends, errors.Join(
		t.writeTransaction(ctx, "committed", kgo.TryCommit),
		t.writeTransaction(ctx, "aborted", kgo.TryAbort),
		t.writeAndLose(ctx, "lost", kept, lost))
}

// writeBatches creates a topic, and gives it a batch for each value, with a key of its own.
func (t *compactedTopic) writeBatches(ctx context.Context, topic string, configs map[string]*string, values ...string) error {
	return t.withClient(func(client *kgo.Client) error {
		if _, err := kadm.NewClient(client).CreateTopic(ctx, 1, 1, configs, topic); err != nil {
			return fmt.Errorf("create topic %s: %w", topic, err)
		}

		for i, value := range values {
			r := &kgo.Record{Topic: topic, Key: fmt.Append(nil, i), Value: []byte(value)}
			if err := client.ProduceSync(ctx, r).FirstErr(); err != nil {
				return fmt.Errorf("produce to %s: %w", topic, err)
			}
		}
		return nil
	}, kgo.ProducerBatchCompression(kgo.NoCompression()))
}

// writeTransaction writes the record a, and then b in a transaction, and waits for the marker.
func (t *compactedTopic) writeTransaction(ctx context.Context, topic string, end kgo.TransactionEndTry) error {
	if err := t.writeBatches(ctx, topic, nil, "a"); err != nil {
		return err
	}

	return t.withClient(func(client *kgo.Client) error {
		if err := client.BeginTransaction(); err != nil {
			return err
		}
		produced := client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("b")})
		if err := errors.Join(produced.FirstErr(), client.EndTransaction(ctx, end)); err != nil {
			return fmt.Errorf("write a transaction to %s: %w", topic, err)
		}

		return eventually(func() error {
			stable, err := kadm.NewClient(client).ListCommittedOffsets(ctx, topic)
			if err == nil && stable[topic][0].Offset != 3 {
				err = fmt.Errorf("topic %s has no marker yet", topic)
			}
			return err
		})
	}, kgo.TransactionalID(topic))
}

// writeAndLose compacts one kept and two lost values, corrupts the latter and accepts their loss.
func (t *compactedTopic) writeAndLose(ctx context.Context, topic, kept, lost string) error {
	configs := map[string]*string{"cleanup.policy": new("compact"), "max.compaction.lag.ms": new("100")}
	if err := t.writeBatches(ctx, topic, configs, kept, lost, lost); err != nil {
		return err
	}

	node := t.cluster.Config(0)
	err := eventually(func() error {
		segments, err := filesWith(node.Data, "*.log", lost)
		if err == nil && len(segments) > 0 {
			err = fmt.Errorf("topic %s is not compacted yet", topic)
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := t.cluster.Terminate(ctx); err != nil {
		return err
	}

	files, err := filesWith(node.Data, "*.prefix", lost)
	for name, content := range files {
		err = errors.Join(err, os.WriteFile(name, bytes.ReplaceAll(content, []byte(lost), make([]byte, len(lost))), 0o600))
	}
	if err != nil {
		return fmt.Errorf("corrupt topic %s: %w", topic, err)
	}

	if err := do(ctx, "", node.Binary, "accept-loss", node.Data, topic+"/0", "--confirm", "lose "+topic+"/0 from 1"); err != nil {
		return err
	}
	return t.start(ctx)
}

// filesWith returns the contents of the partitions' files that match a pattern and contain a text.
func filesWith(data, pattern, text string) (map[string][]byte, error) {
	names, err := filepath.Glob(filepath.Join(data, "groups", "*", pattern))
	if err != nil {
		return nil, err
	}

	files := make(map[string][]byte)
	for _, name := range names {
		content, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}
		if bytes.Contains(content, []byte(text)) {
			files[name] = content
		}
	}
	return files, nil
}
