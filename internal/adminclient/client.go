// Package adminclient reads the state of a cluster as a Kafka client, for the commands and the HTTP
// API. It prints nothing, and its JSON types are the output of both.
//
// Lists are requested in pages (AskInPages), from the partitions' leaders if necessary
// (AskLeaders). Each item gets its own result, so a node that is slow or down costs one timeout and
// only its own items. Failures collects the errors of those items. Call sends OnceMQ's own
// operations.
package adminclient

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// Timeouts limit the waits of a Client. A context's deadline shortens them.
type Timeouts struct {
	// Request limits a request that any node or a coordinator serves.
	Request time.Duration
	// Leader limits the first attempt of a request to a partition's leader, and requests for optional
	// details.
	Leader time.Duration
	// Retry is the time without progress after which Leaders gives up. A later attempt may take twice
	// as long, or Leader if that is longer.
	Retry time.Duration
	// Coordinator is how long AskCoordinators retries. Zero means Request, which is also the
	// maximum.
	Coordinator time.Duration
}

// Client sends administrative requests. It is safe for concurrent use.
type Client struct {
	Kafka    *kgo.Client
	Admin    *kadm.Client
	Timeouts Timeouts

	// answering is the index of the node that has last answered an operation on held keys or dead letters.
	answering *atomic.Int64
}

// New returns a Client that uses client, which the caller closes. Topic lookups may be as old as
// the client's kgo.MetadataMinAge, which should be RetryInterval.
func New(client *kgo.Client, t Timeouts) *Client {
	return &Client{Kafka: client, Admin: kadm.NewClient(client), Timeouts: t, answering: new(atomic.Int64)}
}

func (c *Client) topicPages() Paging { return Paging{500, LongPageBytes, c.Timeouts.Request} }

func (c *Client) partitionPages() Paging { return Paging{1000, LongPageBytes, c.Timeouts.Leader} }

const (
	// responseMargin is the extra wait for the node's own timeout error, which names the cause.
	responseMargin = 2 * time.Second
	// adminSoftwareVersion accompanies adminapi.SoftwareName, which is invalid without a version.
	adminSoftwareVersion = "1"
)

// The errors for a broker that lacks OnceMQ's own API, or a part of it.
var (
	ErrOldRelease = errors.New("the broker runs a release of OnceMQ that is too old for this client: upgrade all nodes")
	ErrNotOnceMQ  = errors.New("the broker is not OnceMQ: use Kafka's tools, such as kafka-reassign-partitions and kafka-metadata-quorum")
)

// Options let a client send the operations of package adminapi.
func Options() []kgo.Opt {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(wire.KeyAdmin), 0)
	return []kgo.Opt{kgo.ClientID("oncemq"), kgo.MaxVersions(versions), kgo.SoftwareNameAndVersion(adminapi.SoftwareName, adminSoftwareVersion)}
}

// RejectedError is a node's error response to an operation.
type RejectedError struct {
	error
	code int16
}

func (e RejectedError) Unwrap() error { return e.error }

// HasCode reports whether the response had the code of a Kafka error.
func (e RejectedError) HasCode(of *kerr.Error) bool { return e.code == of.Code }

// Call sends an operation to a node, once.
func Call[A, R any](ctx context.Context, node *kgo.Broker, o adminapi.Operation[A, R], arguments A, timeout time.Duration) (result R, err error) {
	req, err := o.Request(arguments, timeout)
	if err != nil {
		return result, err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout+responseMargin)
	defer cancel()
	response, err := node.Request(ctx, req)
	if err != nil {
		return result, explainUnsupported(ctx, node, err)
	}
	resp := response.(*wire.AdminResponse)
	if err := BrokerError(kerr.ErrorForCode(resp.ErrorCode), resp.ErrorMessage); err != nil {
		return result, RejectedError{err, resp.ErrorCode}
	}
	return o.DecodeResult(resp.Result)
}

// ReadAnyNode sends an operation that changes nothing to one node after another, so that a node that
// is down or frozen does not fail it.
func ReadAnyNode[A, R any](ctx context.Context, c *Client, o adminapi.Operation[A, R], arguments A) (R, error) {
	nodes := slices.Concat(c.Kafka.SeedBrokers(), c.Kafka.DiscoveredBrokers())
	var attempts atomic.Int64
	ask := func(ctx context.Context) (R, error) {
		node := nodes[int(attempts.Add(1)-1)%len(nodes)]
		return Call(ctx, node, o, arguments, c.Timeouts.Request)
	}
	return Retry(ctx, c.Timeouts.Request, func(ctx context.Context) (R, error) { return Hedged(ctx, ask) })
}

// explainUnsupported replaces the error of a request if the broker does not have the API.
func explainUnsupported(ctx context.Context, node *kgo.Broker, cause error) error {
	if IsUnreachable(cause) {
		return cause
	}
	switch versions, err := versionsOf(ctx, node); {
	case err != nil, versions.HasKey(int16(wire.KeyAdmin)):
		return cause
	case versions.HasKey(int16(kmsg.EndTxn)): // every OnceMQ with transactions has the admin API
		return ErrNotOnceMQ
	}
	return ErrOldRelease
}

// Versions returns the APIs of a broker, including OnceMQ's own. node is the client or one of its
// brokers.
func (c *Client) Versions(ctx context.Context, node kmsg.Requestor) (*kversion.Versions, error) {
	return Read(ctx, c, func(ctx context.Context) (*kversion.Versions, error) { return versionsOf(ctx, node) })
}

func versionsOf(ctx context.Context, node kmsg.Requestor) (*kversion.Versions, error) {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName, req.ClientSoftwareVersion = adminapi.SoftwareName, adminSoftwareVersion
	resp, err := req.RequestWith(ctx, node)
	if err != nil {
		return nil, err
	}
	return kversion.FromApiVersionsResponse(resp), kerr.ErrorForCode(resp.ErrorCode)
}
