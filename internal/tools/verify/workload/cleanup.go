package workload

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/delay"
)

// Defer adds a step to the cleanup. The steps run in reverse order, after the report is complete
// and before the topics are deleted.
func (r *Runner) Defer(step func()) { r.deferred = append(r.deferred, step) }

// DeferRemoval adds a step that removes something from the cluster, also after the end of ctx. A
// failure is only a warning.
func (r *Runner) DeferRemoval(ctx context.Context, what string, remove func(context.Context) error) {
	r.Defer(func() {
		ctx, cancel := WithGrace(ctx)
		defer cancel()
		if err := remove(ctx); err != nil {
			r.Logf("warning: %s may remain: %v", what, err)
		}
	})
}

// DeleteGroup deletes a group if it exists.
func (r *Runner) DeleteGroup(ctx context.Context, group string) error {
	req := kmsg.NewPtrDeleteGroupsRequest()
	req.Groups = []string{group}
	if _, _, err := Call[kmsg.Response](ctx, r.Admin, AnyBroker, req); !errors.Is(err, kerr.GroupIDNotFound) {
		return err
	}
	return nil
}

// WithGrace returns a context for a step of the cleanup, which ends a little after ctx.
func WithGrace(ctx context.Context) (context.Context, context.CancelFunc) {
	grace, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		delay.Sleep(grace, abortGrace)
		cancel(fmt.Errorf("no response within %v", abortGrace))
	})
	return grace, func() {
		stop()
		cancel(nil)
	}
}
