package verify

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	clientID = adminapi.VerifyClientID
	// responseTimeout limits a dial, and a request that depends only on one broker.
	responseTimeout = 3 * time.Second
	// retryInterval is the wait before a request is repeated.
	retryInterval = 50 * time.Millisecond
	// maxBatchBytes limits a batch after decompression.
	maxBatchBytes = 16 << 20
)

// cluster sends single requests. The client negotiates their versions but does not retry them,
// since a change must not be repeated unnoticed.
type cluster struct {
	client  *kgo.Client
	timeout time.Duration
}

// newCluster returns a client whose connections come from dial, which must provide the TLS layer.
// more overrides its options.
func newCluster(o Options, dial clientsecurity.DialFunc, timeout time.Duration, more ...kgo.Opt) (*cluster, error) {
	client, err := kgo.NewClient(slices.Concat(requestOptions(o), []kgo.Opt{kgo.Dialer(dial)}, more)...)
	if err != nil {
		return nil, fmt.Errorf("create client: %w", err)
	}
	return &cluster{client, timeout}, nil
}

// requestOptions returns the options of a client that sends each request once.
func requestOptions(o Options) []kgo.Opt {
	return append(o.Security.Options(), kgo.SeedBrokers(o.Brokers...), kgo.ClientID(clientID), kgo.DisableClientMetrics(),
		kgo.RequestRetries(0), kgo.RequestTimeoutOverhead(responseTimeout), kgo.MaxDecompressBatchBytes(maxBatchBytes))
}

// finalError marks an error after which a retry is useless.
type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

// codeError returns the error for a Kafka error code and its optional message, or nil for 0.
func codeError(code int16, message *string) error {
	err := kerr.ErrorForCode(code)
	if err == nil {
		return nil
	}
	if message != nil && *message != "" && !clientsecurity.Denied(err) {
		err = fmt.Errorf("%s: %s", kerr.TypedErrorForCode(code).Message, *message)
	}
	if !kerr.TypedErrorForCode(code).Retriable {
		return finalError{err}
	}
	return err
}

// retry repeats attempt until it succeeds or returns a finalError, for at most limit. It then
// returns the last error other than a timeout, which says least about the cause.
func retry(ctx context.Context, limit time.Duration, attempt func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	last := fmt.Errorf("no response within %v", limit)
	for limited.Err() == nil {
		err := attempt(limited)
		if _, final := errors.AsType[finalError](err); err == nil || final {
			return err
		}
		if limited.Err() == nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			last = err
		}
		sleep(limited, retryInterval)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return last
}

// sleep waits for d, or until ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// metadata asks the next broker for the cluster's brokers and the given topics.
func (c *cluster) metadata(ctx context.Context, topics ...string) (*kmsg.MetadataResponse, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{}
	for _, name := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, c.client)
	switch {
	case err != nil:
		return nil, err
	case len(resp.Brokers) == 0 || len(resp.Topics) < len(topics):
		return nil, errors.New("incomplete metadata")
	}
	return resp, nil
}

// controller returns the broker that takes topic changes.
func (c *cluster) controller(ctx context.Context) (*kgo.Broker, error) {
	resp, err := c.metadata(ctx)
	if err != nil {
		return nil, err
	}
	id := resp.ControllerID
	if id < 0 {
		id = resp.Brokers[0].NodeID
	}
	return c.client.Broker(int(id)), nil
}

// brokers returns the HOST:PORT of each broker in the metadata.
func (c *cluster) brokers(ctx context.Context) (addrs []string, err error) {
	err = retry(ctx, c.timeout, func(ctx context.Context) error {
		resp, err := c.metadata(ctx)
		if err != nil {
			return err
		}
		for _, b := range resp.Brokers {
			addrs = append(addrs, net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))))
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("get metadata: %w", err)
	}
	return addrs, nil
}

// initProducer returns an empty batch with a new producer ID and its epoch.
func (c *cluster) initProducer(ctx context.Context) (b rawclient.Batch, err error) {
	var versions *kmsg.ApiVersionsResponse
	err = retry(ctx, c.timeout, func(ctx context.Context) (err error) {
		// The client takes the brokers in turn. If each attempt sent both requests, the second could
		// always go to the same dead broker.
		if versions == nil {
			if versions, err = kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, c.client); err != nil {
				return err
			}
		}
		if _, ok := kversion.FromApiVersionsResponse(versions).LookupMaxKeyVersion(int16(kmsg.InitProducerID)); !ok {
			return finalError{errors.New("the cluster does not support InitProducerId")}
		}

		resp, err := kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, c.client)
		switch {
		case err != nil:
			return err
		case resp.ErrorCode == 0 && resp.ProducerID < 0:
			return finalError{errNotIdempotent}
		}
		b = rawclient.Idempotent(batch.ProducerID(resp.ProducerID), batch.Epoch(resp.ProducerEpoch), 0)
		return codeError(resp.ErrorCode, nil)
	})
	if err != nil {
		return b, fmt.Errorf("start an idempotent producer: %w", err)
	}
	return b, nil
}

// Topic describes the topic of a run.
type Topic struct {
	Name        string // must not exist
	Partitions  int32
	Replication int16 // 0: 3, or the number of brokers if that is lower
	MinInSync   int16 // 0: a majority of the replicas
}

// withDefaults completes the topic for a cluster with that many brokers.
func (t Topic) withDefaults(brokers int) (Topic, error) {
	if t.Replication == 0 {
		t.Replication = int16(min(3, brokers))
	}
	if t.MinInSync == 0 {
		t.MinInSync = t.Replication/2 + 1
	}
	if t.MinInSync > t.Replication {
		return t, fmt.Errorf("min.insync.replicas %d exceeds the replication factor %d", t.MinInSync, t.Replication)
	}
	return t, nil
}

var errNoResult = errors.New("the response has no result for the request")

// createTopic creates a topic whose records never expire, with any further settings.
// ours reports whether the topic exists because of this call, or may.
func (c *cluster) createTopic(ctx context.Context, t Topic, more []kmsg.CreateTopicsRequestTopicConfig) (ours bool, err error) {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.TimeoutMillis = int32(c.timeout.Milliseconds())
	req.Topics = []kmsg.CreateTopicsRequestTopic{{
		Topic: t.Name, NumPartitions: t.Partitions, ReplicationFactor: t.Replication,
		Configs: []kmsg.CreateTopicsRequestTopicConfig{
			{Name: "min.insync.replicas", Value: new(strconv.Itoa(int(t.MinInSync)))},
			{Name: "cleanup.policy", Value: new("delete")},
			{Name: "retention.ms", Value: new("-1")},
			{Name: "retention.bytes", Value: new("-1")},
		},
	}}
	req.Topics[0].Configs = append(req.Topics[0].Configs, more...)
	what := t.Name
	if slices.ContainsFunc(more, func(c kmsg.CreateTopicsRequestTopicConfig) bool { return c.Name == "dedup.by" }) {
		what += " with idempotency keys"
	}
	err = retry(ctx, c.timeout, func(ctx context.Context) error {
		controller, err := c.controller(ctx)
		if err != nil {
			return err
		}
		inDoubt := ours // an earlier attempt may have created the topic
		ours = true
		resp, err := req.RequestWith(ctx, controller)
		switch {
		case err != nil:
			return err
		case len(resp.Topics) != 1:
			return errNoResult
		}
		switch result := resp.Topics[0]; {
		case result.ErrorCode == 0, result.ErrorCode == kerr.TopicAlreadyExists.Code && inDoubt:
			return nil
		case result.ErrorCode != kerr.RequestTimedOut.Code && result.ErrorCode != kerr.UnknownServerError.Code:
			ours = inDoubt
		}
		return codeError(resp.Topics[0].ErrorCode, resp.Topics[0].ErrorMessage)
	})
	if err != nil {
		return ours, fmt.Errorf("create topic %s: %w", what, err)
	}
	return true, nil
}

// leader returns the topic's ID and the node ID of a partition's leader.
func (c *cluster) leader(ctx context.Context, t Target) (topicID [16]byte, node int32, err error) {
	resp, err := c.metadata(ctx, t.Topic)
	if err != nil {
		return topicID, 0, err
	}
	topic := resp.Topics[0]
	if err := codeError(topic.ErrorCode, nil); err != nil {
		return topicID, 0, err
	}
	for _, p := range topic.Partitions {
		if p.Partition == t.Partition && p.Leader >= 0 {
			return topic.TopicID, p.Leader, nil
		}
	}
	return topicID, 0, errors.New("the partition has no leader")
}

// awaitLeader waits until a partition has a leader.
func (c *cluster) awaitLeader(ctx context.Context, t Target) error {
	err := retry(ctx, c.timeout, func(ctx context.Context) error {
		_, _, err := c.leader(ctx, t)
		return err
	})
	if err != nil {
		return fmt.Errorf("find the leader of %v: %w", t, err)
	}
	return nil
}

// deleteTopic deletes a topic, and reports whether the last attempt found it.
func (c *cluster) deleteTopic(ctx context.Context, name string) (found bool, err error) {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TimeoutMillis = int32(c.timeout.Milliseconds())
	req.TopicNames, req.Topics = []string{name}, []kmsg.DeleteTopicsRequestTopic{{Topic: &name}}
	err = retry(ctx, c.timeout, func(ctx context.Context) error {
		controller, err := c.controller(ctx)
		if err != nil {
			return err
		}
		resp, err := req.RequestWith(ctx, controller)
		switch {
		case err != nil:
			return err
		case len(resp.Topics) != 1:
			return errNoResult
		case resp.Topics[0].ErrorCode == kerr.UnknownTopicOrPartition.Code:
			return nil
		}
		found = resp.Topics[0].ErrorCode == 0
		return codeError(resp.Topics[0].ErrorCode, resp.Topics[0].ErrorMessage)
	})
	return found, err
}
