// Package access implements the commands that decide who may use a cluster, and how much: `oncemq
// user`, `acl`, `quota` and `secret`.
package access

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// requestAny sends a request that any broker can serve, with a time limit.
func requestAny[Response kmsg.Response](ctx context.Context, c *cmdutil.Connection, req kmsg.Request) (resp Response, err error) {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.OperationTimeout)
	defer cancel()
	response, err := c.Kafka.Request(ctx, req)
	if err != nil {
		if versions, failed := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, c.Kafka); failed == nil &&
			!slices.ContainsFunc(versions.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == req.Key() }) {
			return resp, fmt.Errorf("the broker does not support %s: upgrade all nodes, then run `oncemq cluster finalize`", kmsg.NameForKey(req.Key()))
		}
		return resp, adminclient.Simplify(err)
	}
	return response.(Response), nil
}

// codeError returns the error for a response's error code and optional message.
func codeError(code int16, message *string) error {
	if message == nil {
		return kerr.ErrorForCode(code)
	}
	return adminclient.BrokerError(kerr.ErrorForCode(code), *message)
}
