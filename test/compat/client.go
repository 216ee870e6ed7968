package compat

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// These versions name topics by name, not by ID.
const produceVersion, fetchVersion, listOffsetsVersion = 9, 12, 7

const pollInterval = 20 * time.Millisecond

// Client sends and reads record batches as raw bytes. It retries retriable errors until the
// context is done.
type Client struct {
	// Admin is for all other requests.
	Admin *kadm.Client
	addrs []string
}

// NewClient returns a client for the nodes at addrs, which are in the order of their node IDs. The
// caller must call Close.
func NewClient(addrs []string) (*Client, error) {
	c := &Client{addrs: addrs}
	cl, err := c.NewKafkaClient()
	if err != nil {
		return nil, err
	}
	c.Admin = kadm.NewClient(cl)
	return c, nil
}

// NewKafkaClient returns a franz-go client that sends each record to the partition that it names.
func (c *Client) NewKafkaClient(options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(slices.Concat(options, c.DialOptions(), []kgo.Opt{
		kgo.MetadataMinAge(10 * time.Millisecond), kgo.RetryBackoffFn(func(int) time.Duration { return pollInterval }),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.RequestRetries(10_000), kgo.RetryTimeout(2 * time.Minute), kgo.ProducerLinger(0),
	})...)
}

// DialOptions make franz-go dial only the cluster's current addresses: one stored in an archive may
// now belong to any program.
func (c *Client) DialOptions() []kgo.Opt {
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if !slices.Contains(c.addrs, addr) {
			return nil, fmt.Errorf("%s is not a node of this cluster", addr)
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	return []kgo.Opt{kgo.SeedBrokers(c.addrs...), kgo.Dialer(dial)}
}

// Addrs returns the addresses of the nodes.
func (c *Client) Addrs() []string { return c.addrs }

// Close closes the client's connections.
func (c *Client) Close() { c.Admin.Close() }

// Retry calls attempt until it returns anything but a retriable Kafka error, or ctx is done.
func Retry(ctx context.Context, attempt func() error) error {
	for {
		err := attempt()
		if coded, ok := errors.AsType[*rawclient.CodeError](err); ok {
			err = fmt.Errorf("%s: %w", coded.Call, kerr.ErrorForCode(coded.Code))
		}
		if !kerr.IsRetriable(err) {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w; last error: %w", ctx.Err(), err)
		case <-time.After(pollInterval):
		}
	}
}

// withNode calls use with a new connection to addr.
func withNode(addr string, use func(*rawclient.Client) error) error {
	conn, err := rawclient.Dial(addr, rawclient.Options{Timeout: time.Minute})
	if err != nil {
		return err
	}
	defer conn.Close()
	return use(conn)
}

// AwaitAddresses waits until every node advertises the current address of every node. A node that
// has just started can still advertise the addresses of the previous run.
func (c *Client) AwaitAddresses(ctx context.Context) error {
	check := func(conn *rawclient.Client) error {
		m, err := conn.Metadata()
		if err != nil {
			return err
		}
		advertised := make([]string, len(c.addrs))
		for _, b := range m.Brokers {
			if b.NodeID >= 1 && int(b.NodeID) <= len(advertised) {
				advertised[b.NodeID-1] = net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port)))
			}
		}
		if !slices.Equal(advertised, c.addrs) {
			return fmt.Errorf("addresses = %q, want %q: %w", advertised, c.addrs, kerr.BrokerNotAvailable)
		}
		return nil
	}
	for _, addr := range c.addrs {
		if err := Retry(ctx, func() error { return withNode(addr, check) }); err != nil {
			return err
		}
	}
	return nil
}

// OnLeader calls use with a connection to the partition's leader, and retries like Retry.
func (c *Client) OnLeader(ctx context.Context, topic string, partition int32, use func(*rawclient.Client) error) error {
	return Retry(ctx, func() error {
		var m *kmsg.MetadataResponse
		err := withNode(c.addrs[0], func(conn *rawclient.Client) (err error) {
			m, err = conn.Metadata(topic)
			return err
		})
		if err != nil {
			return err
		}
		for _, p := range m.Topics[0].Partitions {
			if p.Partition == partition && p.Leader >= 1 && int(p.Leader) <= len(c.addrs) {
				return withNode(c.addrs[p.Leader-1], use)
			}
		}
		return kerr.LeaderNotAvailable
	})
}

// NewProducerID gets a producer ID from a node. Nodes are numbered from 0.
func (c *Client) NewProducerID(ctx context.Context, node int) (id int64, err error) {
	err = Retry(ctx, func() error {
		return withNode(c.addrs[node], func(conn *rawclient.Client) error {
			issued, _, err := conn.InitProducerID()
			id = int64(issued)
			return err
		})
	})
	return id, err
}

// Finalize raises the cluster version.
func (c *Client) Finalize(ctx context.Context) error {
	cl, err := kgo.NewClient(append(adminclient.Options(), kgo.SeedBrokers(c.addrs[0]))...)
	if err != nil {
		return err
	}
	defer cl.Close()
	_, err = adminclient.Call(ctx, cl.SeedBrokers()[0], adminapi.Finalize, adminapi.FinalizeArguments{}, time.Minute)
	return err
}

// Produce sends a batch with acks=all and returns its base offset. Kafka errors are kerr errors.
func (c *Client) Produce(ctx context.Context, topic string, partition int32, raw []byte) (offset int64, err error) {
	err = c.OnLeader(ctx, topic, partition, func(conn *rawclient.Client) error {
		result, err := conn.Produce(produceVersion, rawclient.Topic{Name: topic}, partition, raw)
		if err != nil {
			return err
		}
		offset = int64(result.Base)
		return kerr.ErrorForCode(result.Code)
	})
	return offset, err
}

// Offsets returns the log start offset and the high watermark of a partition.
func (c *Client) Offsets(ctx context.Context, topic string, partition int32) (start, end int64, err error) {
	err = c.OnLeader(ctx, topic, partition, func(conn *rawclient.Client) error {
		logStart, highWatermark, err := conn.Offsets(rawclient.Topic{Name: topic}, partition)
		start, end = int64(logStart), int64(highWatermark)
		return err
	})
	return start, end, err
}

// AwaitEnd waits until the high watermark of a topic's first partition is at least end.
func (c *Client) AwaitEnd(ctx context.Context, topic string, end int64) error {
	return Retry(ctx, func() error {
		_, reached, err := c.Offsets(ctx, topic, 0)
		if err == nil && reached < end {
			return fmt.Errorf("%s ends at %d, want %d: %w", topic, reached, end, kerr.OffsetNotAvailable)
		}
		return err
	})
}

// OffsetAt returns the offset of the first record whose timestamp is at least millis.
func (c *Client) OffsetAt(ctx context.Context, topic string, partition int32, millis int64) (offset int64, err error) {
	req := rawclient.ListOffsetsRequest(listOffsetsVersion, rawclient.Topic{Name: topic}, partition, millis)
	err = c.OnLeader(ctx, topic, partition, func(conn *rawclient.Client) error {
		resp, err := rawclient.Roundtrip[*kmsg.ListOffsetsResponse](conn, req)
		if err != nil {
			return err
		}
		offset = resp.Topics[0].Partitions[0].Offset
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	})
	return offset, err
}

// Fetch sends one fetch request and returns the batches, each as its bytes.
func (c *Client) Fetch(ctx context.Context, topic string, partition int32, offset int64) ([][]byte, error) {
	req := rawclient.FetchRequest(fetchVersion, rawclient.Topic{Name: topic}, partition, 0, 0)
	req.Topics[0].Partitions[0].FetchOffset = offset
	var records []byte
	err := c.OnLeader(ctx, topic, partition, func(conn *rawclient.Client) error {
		resp, err := rawclient.Roundtrip[*kmsg.FetchResponse](conn, req)
		if err != nil {
			return err
		}
		if resp.ErrorCode != 0 {
			return kerr.ErrorForCode(resp.ErrorCode)
		}
		records = resp.Topics[0].Partitions[0].RecordBatches
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	})
	var batches [][]byte
	for len(records) >= rawclient.BatchHeaderSize {
		length := int(binary.BigEndian.Uint32(records[rawclient.FieldBatchLength:]))
		size := min(rawclient.FieldLeaderEpoch+length, len(records))
		batches, records = append(batches, records[:size]), records[size:]
	}
	return batches, err
}
