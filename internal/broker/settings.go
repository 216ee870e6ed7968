package broker

import (
	"cmp"
	"io"
	"maps"
	"strconv"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/request"
)

// serverConfig returns the configuration of the request handlers of a node.
func (c *CoreConfig) serverConfig(n *node.Node, random io.Reader) server.Config {
	config := serverSettings(c.Node.Settings)
	config.Random, config.Audit, config.Memory = random, c.Audit, c.Node.Memory
	config.StaticConfig = c.staticConfig(n.NodeID())
	config.DerivedConfig = func() map[string]string {
		derived := c.Node.Memory.Settings()
		maps.Copy(derived, c.replicationConfig(n.Topics()))
		return derived
	}
	if c.ConnectionsMax > 0 {
		if c.Logins {
			config.PendingLoginsMax = min(request.DefaultPendingLogins, max(c.ConnectionsMax/4, 1))
		}
		config.ConnectionsCap = max(c.ConnectionsMax-config.PendingLoginsMax, 1)
	}
	config.StopTimeout = stopTimeout
	return config
}

// serverSettings picks the settings that the request handlers apply.
func serverSettings(v settings.Values) server.Config {
	return server.Config{
		MaxConnections: v.Connections, NoConnections: v.Connections == 0, ConnectionIdleMax: v.ConnectionIdleMax,
		RequestBytesMax: v.RequestBytes, QueuedRequestBytesMax: v.QueuedRequestBytes, FetchBytesMax: v.FetchBytes, FetchSessionsMax: v.FetchSessions,
		NumPartitions: v.NumPartitions, NoAutoCreateTopics: !v.AutoCreateTopics, NoCompressedCheck: !v.CompressedCheck,
		NoFollowerFetching: !v.FollowerFetching, ReauthenticationMax: v.ReauthenticationMax, SuperUsers: superUsers(v),
		Settings: &v,
	}
}

// groupsConfig picks the settings that the group coordinator applies.
func groupsConfig(v settings.Values) coordinator.Config {
	// The poll of all nodes decides which offsets expire, and the store only checks their age again.
	// Without a limit of this node's own, that matters only below cluster version 6.
	if v.OffsetsRetention < 0 {
		v = v.With(settings.EarlierBrokerDefaults())
	}

	return coordinator.Config{
		Classic: classic.Settings{
			SessionTimeoutMin: store.Millis(v.GroupSessionMin.Milliseconds()), SessionTimeoutMax: store.Millis(v.GroupSessionMax.Milliseconds()),
			InitialRebalanceDelay: store.Millis(v.GroupInitialDelay.Milliseconds()), MaxSize: v.GroupSize,
		},
		Offsets: store.Settings{
			OffsetMetadataMax: v.OffsetMetadataBytes, OffsetsRetention: store.Millis(v.OffsetsRetention.Milliseconds()),
			OffsetsInterval: store.Millis(v.OffsetsInterval.Milliseconds()),
		},
		Consumer: consumer.Settings{
			Disabled: !v.RebalanceProtocols.Contains(settings.ProtocolConsumer), Assignors: v.ConsumerAssignors.Items(), MaxSize: v.ConsumerGroupSize,
			Migration: consumer.MigrationPolicy{
				Upgrade:   v.ConsumerMigration == settings.MigrateBoth || v.ConsumerMigration == settings.MigrateUp,
				Downgrade: v.ConsumerMigration == settings.MigrateBoth || v.ConsumerMigration == settings.MigrateDown,
			},
		},
		Timing: func(view *metadata.View, group string) consumer.Timing {
			return groupTiming(&v, view.GroupSettings(group))
		},
		Shares:        &v,
		SweepInterval: v.OffsetsInterval,
	}
}

// groupTiming returns the timeouts of a consumer group with the given group config.
func groupTiming(v *settings.Values, own map[string]string) consumer.Timing {
	t := v.GroupTiming(own)
	millis := func(d time.Duration) store.Millis { return store.Millis(d.Milliseconds()) }
	return consumer.Timing{SessionTimeout: millis(t.SessionTimeout), HeartbeatInterval: millis(t.HeartbeatInterval), AssignmentInterval: millis(t.AssignmentInterval)}
}

// replicationConfig returns the default replication factor, which clients use for their own topics.
func (c *CoreConfig) replicationConfig(view *metadata.View) map[string]string {
	nodes := 0
	for _, n := range view.Nodes() {
		if n.State.Staying() {
			nodes++
		}
	}
	replication := strconv.Itoa(min(cmp.Or(nodes, len(c.Node.Founders), 1), 3)) // version 1 records no nodes
	return map[string]string{
		"default.replication.factor": replication, "offsets.topic.replication.factor": replication,
		"transaction.state.log.replication.factor": replication,
	}
}

// staticConfig returns what DescribeConfigs reports as static: the given settings, and those that
// are flags here.
func (c *CoreConfig) staticConfig(nodeID int32) map[string]string {
	id := strconv.Itoa(int(nodeID))
	static := map[string]string{"node.id": id, "broker.id": id, "log.dirs": c.Node.Dir}
	maps.Copy(static, c.ListenerSettings)
	if c.Node.Rack != "" {
		static["broker.rack"] = c.Node.Rack
	}
	maps.Copy(static, c.Settings)
	return static
}
