package request

import (
	"crypto/rand" //nolint:depguard // only the default of Config.Random
	"fmt"
	"io"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/consumergroup/letterindex"
	"github.com/oncemq/oncemq/internal/consumergroup/sharemembers"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/audit"
)

// Config holds the broker settings that the server uses. A zero field selects the default.
type Config struct {
	// MaxConnections is the static max.connections. Further connections are closed. Default 10,000.
	// Kafka has no default limit; an idle connection was measured at about 14 KiB.
	MaxConnections int
	// ConnectionsCap, if set, caps max.connections, also after a dynamic change.
	ConnectionsCap int
	// NoConnections is max.connections=0, and overrides MaxConnections.
	NoConnections bool
	// PendingLoginsMax limits the connections to TLS and SASL listeners that have not authenticated.
	// They do not count for MaxConnections. Default 1,024.
	PendingLoginsMax int
	// ReauthenticationMax is connections.max.reauth.ms, the lifetime of a SASL session. Default: no
	// limit other than a token's expiry.
	ReauthenticationMax time.Duration
	// ConnectionIdleMax is connections.max.idle.ms. A connection with no traffic, no produce
	// request in flight and no waiting fetch is closed silently after this time. Default 10 min;
	// negative means never.
	ConnectionIdleMax time.Duration
	// RequestBytesMax is socket.request.max.bytes. It limits one produce request, and the total
	// size of a connection's in-flight produce requests. Other APIs have lower limits. Default 100
	// MiB.
	RequestBytesMax int
	// QueuedRequestBytesMax is queued.max.request.bytes. It limits the produce requests of all
	// connections, from their first byte until their partitions have accepted them. Half is for
	// requests of up to 1 MiB and half for larger ones. At the limit, requests stay in the socket;
	// a single request is always admitted. Accepted batches may take half as much again until they
	// commit. Default 256 MiB; negative means unlimited.
	QueuedRequestBytesMax int64
	// Memory sizes the other memory budgets.
	Memory memlimit.Plan
	// Decompressors, if set, are shared with the node and the HTTP API.
	Decompressors *Decompressors
	// FetchBytesMax is fetch.max.bytes, the limit on the records in one fetch response. A single
	// larger batch is still returned. Default 55 MiB.
	FetchBytesMax int
	// FetchSessionsMax is max.incremental.fetch.session.cache.slots. Consumers beyond it send full
	// fetch requests. Default 1,000; negative disables sessions.
	FetchSessionsMax int
	// Settings are those that the node was started with. Share sessions take their limit from them,
	// and share groups their defaults. Default: settings.Defaults.
	Settings *settings.Values
	// ShareMembers reserves the members of share groups for last attempts. Default: on this node alone.
	ShareMembers *sharemembers.Table
	// Letters knows what has become of dead letters. Default: clients read the logs themselves.
	Letters *letterindex.Service
	// NoFollowerFetching is replica.selector.class=LeaderSelector: the partitions that this node
	// leads send no consumer to a follower.
	NoFollowerFetching bool
	// NumPartitions is num.partitions, used when a client gives no partition count. Default 1.
	NumPartitions int32
	// NoAutoCreateTopics is the inverse of auto.create.topics.enable.
	NoAutoCreateTopics bool
	// StaticConfig holds the settings given at startup, by name, for DescribeConfigs and the
	// connection limits per IP address.
	StaticConfig map[string]string
	// DerivedConfig, if set, returns settings that follow the cluster's size or the memory limit, for
	// DescribeConfigs. StaticConfig overrides them. The caller owns the map.
	DerivedConfig func() map[string]string
	// NoCompressedCheck is the inverse of log.message.compressed.check.enable. If set, the records
	// of compressed batches are not validated.
	NoCompressedCheck bool
	// AutoCreateTimeout limits how long a Metadata request waits for the topics it creates. It also
	// applies to admin requests without a timeout. Default 10 s.
	AutoCreateTimeout time.Duration
	// StopTimeout limits how long a stopping server waits for in-flight requests. Default 10 s.
	StopTimeout time.Duration
	// Random is the source of nonces and keys. It must be safe for concurrent use. Default: the
	// system's.
	Random io.Reader
	// SuperUsers is super.users: the principals that need no ACLs on this node.
	SuperUsers []security.Principal
	// Audit, if set, receives the events of the audit log. It must not block.
	Audit func(audit.Event)
	// Panics, if set, lets a panic end only its connection, unless it occurs during a change.
	Panics *panics.Guard
}

// DefaultPendingLogins is the default of Config.PendingLoginsMax.
const DefaultPendingLogins = 1024

const defaultAutoCreateTimeout = 10 * time.Second

// unlimitedBytes is more memory than any machine has.
const unlimitedBytes = 1 << 60

func (c Config) withDefaults() (Config, error) {
	for _, field := range []struct {
		name  string
		value *int
		is    int
	}{
		{"max.connections", &c.MaxConnections, 10_000},
		{"the limit of pending logins", &c.PendingLoginsMax, DefaultPendingLogins},
		{"socket.request.max.bytes", &c.RequestBytesMax, 100 << 20},
		{"fetch.max.bytes", &c.FetchBytesMax, 55 << 20},
	} {
		if *field.value == 0 {
			*field.value = field.is
		}
		if *field.value < 0 || *field.value > 1<<30 {
			return c, fmt.Errorf("invalid value for %s: %d is not between 1 and %d", field.name, *field.value, 1<<30)
		}
	}
	if c.Random == nil {
		c.Random = rand.Reader
	}
	if c.Settings == nil {
		c.Settings = new(settings.Defaults())
	}
	if c.ShareMembers == nil {
		c.ShareMembers = sharemembers.NewTable(nil)
	}
	if c.NoConnections {
		c.MaxConnections = 0
	}
	switch {
	case c.QueuedRequestBytesMax == 0:
		c.QueuedRequestBytesMax = 256 << 20
	case c.QueuedRequestBytesMax < 0:
		c.QueuedRequestBytesMax = unlimitedBytes
	}
	if c.FetchSessionsMax == 0 {
		c.FetchSessionsMax = 1000
	}
	if c.NumPartitions == 0 {
		c.NumPartitions = 1
	}
	if c.NumPartitions < 0 {
		return c, fmt.Errorf("invalid value for num.partitions: %d is less than 1", c.NumPartitions)
	}
	if c.ConnectionIdleMax == 0 {
		c.ConnectionIdleMax = 10 * time.Minute
	}
	if c.AutoCreateTimeout <= 0 {
		c.AutoCreateTimeout = defaultAutoCreateTimeout
	}
	if c.StopTimeout <= 0 {
		c.StopTimeout = 10 * time.Second
	}
	return c, nil
}
