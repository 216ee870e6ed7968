//go:build linux

package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
)

// endpoint is the addresses and processes of a cluster of either kind. Node n has the broker ID n + 1.
type endpoint struct {
	addrs []string
	pids  []int
	tls   *tls.Config // of the clients; nil for plaintext
}

// node returns the endpoint of one node.
func (e endpoint) node(i int) endpoint {
	return endpoint{addrs: e.addrs[i : i+1], pids: e.pids[i : i+1], tls: e.tls}
}

// dial connects to the first node.
func (e endpoint) dial() (*rawclient.Client, error) {
	options := rawclient.Options{Timeout: waitTimeout}
	if e.tls == nil {
		return rawclient.Dial(e.addrs[0], options)
	}

	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: waitTimeout}, "tcp", e.addrs[0], e.tls)
	if err != nil {
		return nil, fmt.Errorf("connect to %s with TLS: %w", e.addrs[0], err)
	}
	return rawclient.New(conn, options), nil
}

// ask calls f with a connection to the first node.
func (e endpoint) ask(f func(*rawclient.Client) error) error {
	conn, err := e.dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	return f(conn)
}

// newClient returns a client that does not compress. The caller must close it.
func (e endpoint) newClient(options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(e.addrs...), kgo.DialTLSConfig(e.tls), kgo.ProducerBatchCompression(kgo.NoCompression())}, options...)...)
}

// newAdmin returns a client that soon sees a new topic.
func (e endpoint) newAdmin() (*kadm.Client, error) {
	return kadm.NewOptClient(kgo.SeedBrokers(e.addrs...), kgo.DialTLSConfig(e.tls), kgo.MetadataMinAge(pollInterval))
}

// partitionInfo is a partition's metadata.
type partitionInfo = kmsg.MetadataResponseTopicPartition

// describe returns a topic's partitions, or none if the node does not know the topic.
func describe(conn *rawclient.Client, topic string) ([]partitionInfo, error) {
	resp, err := conn.Metadata(topic)
	if err != nil || len(resp.Topics) != 1 {
		return nil, err
	}
	return resp.Topics[0].Partitions, nil
}

// partitions returns the first node's metadata of a topic. It fails unless that has count partitions.
func (e endpoint) partitions(topic string, count int) (partitions []partitionInfo, err error) {
	err = e.ask(func(conn *rawclient.Client) (err error) {
		if partitions, err = describe(conn, topic); err == nil && len(partitions) < count {
			err = fmt.Errorf("%s does not know all partitions of %s", e.addrs[0], topic)
		}
		return err
	})
	return partitions, err
}

// firstPartition returns the metadata of a topic's partition 0. It fails if there is no leader.
func (e endpoint) firstPartition(topic string) (partitionInfo, error) {
	partitions, err := e.partitions(topic, 1)
	if err != nil || partitions[0].Leader < 0 {
		return partitionInfo{}, cmp.Or(err, fmt.Errorf("topic %s has no leader", topic))
	}
	return partitions[0], nil
}

// awaitPartitions waits until the first node knows a topic, and its partitions pass a check.
func (e endpoint) awaitPartitions(ctx context.Context, what, topic string, check func([]partitionInfo) bool) error {
	return e.ask(func(conn *rawclient.Client) error {
		return await(ctx, what+" "+topic, scrapeInterval, func() (bool, error) {
			partitions, err := describe(conn, topic)
			return len(partitions) > 0 && check(partitions), err
		})
	})
}

// createTopic creates a topic with a replica on every node, and waits until all partitions have a
// leader.
func (e endpoint) createTopic(ctx context.Context, name string, partitions int, configs map[string]string) (rawclient.Topic, error) {
	dial := harness.Dialer(func(ctx context.Context) (*rawclient.Client, func(), error) {
		conn, err := e.dial()
		if err != nil {
			return nil, nil, err
		}
		return conn, harness.CloseWith(ctx, conn), nil
	})
	topic, err := dial.CreateTopic(ctx, name, partitions, len(e.addrs), configs)
	if err != nil {
		return topic, err
	}

	leaderless := func(p partitionInfo) bool { return p.ErrorCode != 0 || p.Leader < 0 }
	return topic, e.awaitPartitions(ctx, "the leaders of", name, func(all []partitionInfo) bool {
		return len(all) == partitions && !slices.ContainsFunc(all, leaderless)
	})
}

// removeTopic deletes a topic, and waits until the brokers are done with that.
func (e endpoint) removeTopic(ctx context.Context, name string) error {
	return errors.Join(e.deleteTopic(name), e.settle(ctx))
}

func (e endpoint) deleteTopic(name string) error {
	return e.ask(func(conn *rawclient.Client) error { return conn.DeleteTopic(name) })
}

// produceAll produces count records, and waits for their acknowledgments.
func produceAll(ctx context.Context, client *kgo.Client, count int, record func(i int) *kgo.Record) error {
	var first kgo.FirstErrPromise
	for i := 0; i < count && ctx.Err() == nil; i++ {
		client.Produce(ctx, record(i), first.Promise())
	}

	// first.Err would wait for the batches in flight, which stopped nodes never acknowledge.
	if err := cmp.Or(client.Flush(ctx), ctx.Err()); err != nil {
		return err
	}
	return first.Err()
}

// consume reads a topic with franz-go's defaults, until handle has all that it needs.
func (e endpoint) consume(ctx context.Context, topic string, handle func(kgo.Fetches) (done bool, err error)) error {
	consumer, err := e.newClient(kgo.ConsumeTopics(topic))
	if err != nil {
		return err
	}
	defer consumer.Close()

	for done := false; !done; {
		fetches := consumer.PollFetches(ctx)
		if err = fetches.Err(); err == nil {
			done, err = handle(fetches)
		}
		if err != nil {
			return fmt.Errorf("read %s: %w", topic, err)
		}
	}
	return nil
}

// settle waits until the brokers use at most a tenth of a core, so that their work on a created or
// deleted topic is over. It gives up after 20 s, since the next run then shows that cost.
func (e endpoint) settle(ctx context.Context) error {
	const window = 250 * time.Millisecond
	for range 20 * time.Second / window {
		used, err := e.cpuDuring(func() error { return pause(ctx, window) })
		if err != nil || used <= window/10 {
			return err
		}
	}
	return nil
}

// cpuDuring returns the CPU time that the brokers use while f runs.
func (e endpoint) cpuDuring(f func() error) (time.Duration, error) {
	before, err := cpuTime(e.pids)
	if err != nil {
		return 0, err
	}
	if err := f(); err != nil {
		return 0, err
	}
	after, err := cpuTime(e.pids)
	return after - before, err
}
