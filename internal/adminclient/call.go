package adminclient

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

const (
	// responseMargin is the extra wait for the node's own timeout error, which names the cause.
	responseMargin = 2 * time.Second
	// adminSoftwareVersion accompanies adminapi.SoftwareName, which is invalid without a version.
	adminSoftwareVersion = "1"
)

// The errors of Call for a broker without OnceMQ's own API.
var (
	ErrOldRelease = errors.New("the broker runs OnceMQ 0.1.0, which does not support this command: upgrade all nodes, then run `oncemq cluster finalize`")
	ErrNotOnceMQ  = errors.New("the broker is not OnceMQ: use Kafka's tools, such as kafka-reassign-partitions and kafka-metadata-quorum")
)

// Options let a client send the operations of package adminapi.
func Options() []kgo.Opt {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(wire.KeyAdmin), 0)
	return []kgo.Opt{kgo.ClientID("oncemq"), kgo.MaxVersions(versions), kgo.SoftwareNameAndVersion(adminapi.SoftwareName, adminSoftwareVersion)}
}

// RejectedError is a node's error response to an operation.
type RejectedError struct{ error }

func (e RejectedError) Unwrap() error { return e.error }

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
		return result, RejectedError{err}
	}
	return o.DecodeResult(resp.Result)
}

// explainUnsupported replaces the error of a request if the broker does not have the API.
func explainUnsupported(ctx context.Context, node *kgo.Broker, cause error) error {
	if IsUnreachable(cause) {
		return cause
	}
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName, req.ClientSoftwareVersion = adminapi.SoftwareName, adminSoftwareVersion
	resp, err := req.RequestWith(ctx, node)
	if err != nil {
		return cause
	}
	switch versions := kversion.FromApiVersionsResponse(resp); {
	case versions.HasKey(int16(wire.KeyAdmin)):
		return cause
	case versions.HasKey(int16(kmsg.EndTxn)): // OnceMQ has no transactions
		return ErrNotOnceMQ
	}
	return ErrOldRelease
}
