// Package access implements the commands that decide who may use a cluster, and how much: `oncemq
// user`, `acl`, `quota` and `secret`.
package access

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// requestAny sends a request that any broker can serve, with a time limit.
func requestAny[Response kmsg.Response](ctx context.Context, c *cmdutil.Connection, req kmsg.Request) (Response, error) {
	ctx, cancel := context.WithTimeout(ctx, cmdutil.OperationTimeout)
	defer cancel()
	return adminclient.Request[Response](ctx, c.Kafka, req)
}
