package mirror

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/mirror/mirrorrules"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// obstacle is an error that retries are not expected to fix. It stops a partition, and fails a
// planned promotion at once.
type obstacle struct{ error }

func (o obstacle) Unwrap() error { return o.error }

func obstaclef(format string, args ...any) error { return obstacle{fmt.Errorf(format, args...)} }

func isObstacle(err error) bool {
	return is[obstacle](err) || is[recordclient.BadBatchError](err) || is[mirrorrules.DivergedError](err)
}

// misconfigured means that a cluster is of the wrong kind, or does not accept the connection's
// security settings.
type misconfigured struct{ error }

func (m misconfigured) Unwrap() error { return m.error }

func is[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}

// rejectedWith reports whether a node has rejected an operation with the code of a Kafka error.
func rejectedWith(err error, code *kerr.Error) bool {
	rejected, ok := errors.AsType[adminclient.RejectedError](err)
	return ok && rejected.HasCode(code)
}

// failed returns the error of an operation on the cluster, such as "fetch from", or nil.
func (c *cluster) failed(operation string, cause error) error {
	if cause == nil {
		return nil
	}

	rejected := errors.Is(cause, kerr.SaslAuthenticationFailed) || errors.Is(cause, kerr.UnsupportedSaslMechanism)
	if rejected || new(clientsecurity.Config).Classify(cause) != nil {
		return misconfigured{fmt.Errorf("connect to the %s: %w", c.role, cause)}
	}
	return fmt.Errorf("%s the %s: %w", operation, c.role, adminclient.Simplify(cause))
}

func ignore(err, expected error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}
