package node

import (
	"context"

	"github.com/oncemq/oncemq/internal/cluster/backupsource"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

func (n *Node) newBackupSource() *backupsource.Source {
	return backupsource.New(backupsource.Config{
		Dir:     n.dir,
		View:    n.Topics,
		Export:  func(ctx context.Context) ([]byte, error) { return n.metadata.Export(ctx) },
		Confirm: n.Refresh,
		Leaders: n.leaders,
		Replica: n.localReplicas.Replica,
	})
}

// ReadMetadata serves adminapi.ReadMetadata.
func (n *Node) ReadMetadata(ctx context.Context, a adminapi.ReadMetadataArguments) (adminapi.Chunk, error) {
	return n.backups.ReadMetadata(ctx, a)
}

// DescribeLog serves adminapi.DescribeLog.
func (n *Node) DescribeLog(ctx context.Context, a adminapi.DescribeLogArguments) (adminapi.LogRange, error) {
	return n.backups.DescribeLog(ctx, a)
}

// ReadLog serves adminapi.ReadLog.
func (n *Node) ReadLog(ctx context.Context, a adminapi.ReadLogArguments) (adminapi.Chunk, error) {
	return n.backups.ReadLog(ctx, a)
}

// DescribeEnds serves adminapi.DescribeEnds.
func (n *Node) DescribeEnds(ctx context.Context, a adminapi.DescribeEndsArguments) (adminapi.Ends, error) {
	return n.backups.DescribeEnds(ctx, a)
}
