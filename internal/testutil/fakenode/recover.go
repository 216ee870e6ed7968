package fakenode

import (
	"context"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// PlanRecovery implements request.Node. The fake has no Raft logs, so it rejects every recovery.
func (n *Node) PlanRecovery(context.Context, adminapi.RecoverArguments) (adminapi.Recovery, error) {
	return adminapi.Recovery{}, metadata.ErrCannotRecover
}

// Recover implements request.Node, like PlanRecovery.
func (n *Node) Recover(ctx context.Context, arguments adminapi.RecoverArguments) (adminapi.Recovery, error) {
	return n.PlanRecovery(ctx, arguments)
}
