//go:build integration

package command

import "testing"

func TestTenTimesALargeDeployment(t *testing.T) {
	checkLargeCluster(t, clusterSize{groups: 100_000, topics: 10_000, partitionsPerTopic: 10, widePartitions: 100_000, nameLength: 36})
}
