package verify

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	clientID = "oncemq-verify"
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
func newCluster(o Options, dial clientsecurity.DialFunc, timeout time.Duration) (*cluster, error) {
	client, err := kgo.NewClient(append(o.Security.Options(), kgo.Dialer(dial), kgo.SeedBrokers(o.Brokers...), kgo.ClientID(clientID), kgo.DisableClientMetrics(),
		kgo.RequestRetries(0), kgo.RequestTimeoutOverhead(responseTimeout),
		kgo.MaxDecompressBatchBytes(maxBatchBytes))...)
	if err != nil {
		return nil, fmt.Errorf("create client: %w", err)
	}
	return &cluster{client, timeout}, nil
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
	err = retry(ctx, c.timeout, func(ctx context.Context) error {
		versions, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, c.client)
		if err != nil {
			return err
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
