package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// checkReplication has a node validate the new replication factor, and asks for confirmation if
// that removes replicas.
func (o AlterTopicOptions) checkReplication(ctx context.Context, env Env, a *clusterAdmin) (adminapi.Plan, error) {
	if _, err := a.currentStatus(ctx, adminapi.StatusArguments{}); err != nil {
		return adminapi.Plan{}, err
	}
	arguments := adminapi.ReplicationFactorArguments{Topic: o.Topic, Factor: o.Replication, DryRun: true}
	plan, err := adminclient.Call(ctx, a.nodes[0], adminapi.SetReplicationFactor, arguments, requestTimeout)
	if err != nil {
		return plan, adminclient.Simplify(err)
	}
	if o.Yes || o.DryRun || !slices.ContainsFunc(plan.Moves, func(m adminapi.Move) bool { return len(m.To) < len(m.From) }) {
		return plan, nil
	}
	outage := "will be unavailable while any one of its nodes is down"
	if tolerated := (o.Replication - 1) / 2; tolerated > 0 {
		outage = "will survive the failure of only " + FormatCount(int64(tolerated), "node")
	}
	if o.Replication == 1 {
		outage = "will lose its records if its only disk fails"
	}
	consequences := fmt.Sprintf("this deletes replicas of %s: with a replication factor of %d, a partition %s",
		formatPartitions(plan.Count), o.Replication, outage)
	return plan, env.confirmAlways(ctx, consequences, fmt.Sprintf("Lower the replication factor of %s to %d?", o.Topic, o.Replication))
}

// changeReplication starts the moves. It comes after the other changes, so that it covers new
// partitions.
func (o AlterTopicOptions) changeReplication(ctx context.Context, a *clusterAdmin) (adminapi.Plan, error) {
	plan, err := change(ctx, a, adminapi.SetReplicationFactor, adminapi.ReplicationFactorArguments{Topic: o.Topic, Factor: o.Replication})
	if err != nil && o.changesMore() {
		err = fmt.Errorf("the other changes were made, but changing the replication factor failed: %w", err)
	}
	return plan, err
}

// changesMore reports whether anything but the replication factor is changed.
func (o AlterTopicOptions) changesMore() bool {
	return o.Partitions != BrokerDefault || len(o.Set)+len(o.Reset) > 0
}
