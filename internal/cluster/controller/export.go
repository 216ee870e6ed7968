package controller

import (
	"context"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// Export returns the applied metadata as metadata.Parse reads it. It fails like raftgroup.Query.
func (m *Controller) Export(ctx context.Context) ([]byte, error) {
	return raftgroup.Query(ctx, m.loop, func() []byte { return m.sm.state.AppendTo(nil) })
}
