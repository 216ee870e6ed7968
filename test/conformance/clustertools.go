package main

import (
	"context"
	_ "embed"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

//go:embed clustertools.txt
var clusterToolsScript string

// startCluster starts the four nodes that clustertools.txt expects.
func startCluster(ctx context.Context, binary, dir string) (*target, error) {
	cluster, err := brokerproc.StartCluster(brokerproc.ClusterConfig{
		Binary: binary, Dir: dir, Nodes: 4, Set: []string{"auto.leader.rebalance.enable=false"},
	})
	if err != nil {
		return nil, err
	}
	return awaitCluster(ctx, "OnceMQ", cluster)
}
