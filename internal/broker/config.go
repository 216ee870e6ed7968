package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"strconv"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/certfile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Config configures a broker. Dir, OnFatal and Listen or Listeners are required. Addresses are
// HOST:PORT.
//
// Listen, HTTP and PeerListen are comma-separated lists of addresses, which are all bound. A name
// stands for all its addresses that this machine has, and localhost for 127.0.0.1 and ::1.
type Config struct {
	// Dir is the data directory. It is created if it does not exist.
	Dir string
	// FS is the file system that holds Dir. It defaults to the operating system's.
	FS vfs.FS
	// ClusterID, if set, is the cluster that Dir must already belong to.
	ClusterID string
	// OnCluster, if set, gets the cluster's ID before any client is served. Its error fails Start.
	OnCluster func(id string) error
	// Rack is the node's broker.rack. It may be empty.
	Rack string

	// Listen is the address of the default Kafka listener. Port 0 picks a free port; see
	// Broker.Addr.
	Listen string
	// Advertise is the address that clients are given. It defaults to MainAddress(Listen). An empty
	// or wildcard host is replaced by the hostname, and port 0 by the listener's port.
	Advertise string
	// Listeners are further Kafka listeners. One named DefaultListener secures that listener, and
	// defaults to Listen and Advertise.
	Listeners []ListenerConfig
	// FirstAdmin is optional.
	FirstAdmin FirstAdmin
	// InitialACLMode, if set, is given to a cluster that has no ACL mode, in place of the default.
	InitialACLMode acl.Mode
	// HTTP is the address of the HTTP server. If it is empty, no HTTP server runs.
	HTTP string
	// Pprof enables /debug/pprof/ on the HTTP server.
	Pprof bool
	// HTTPTLS turns on TLS for the HTTP server. It has no ClientCA, which would lock out probes.
	HTTPTLS certfile.Files
	// HTTPAuth requires a login on the HTTP server for all but the probes, even if a Kafka listener needs
	// none. It needs HTTPTLS or loopback.
	HTTPAuth bool
	// MetricsToken is httpserver.Access.MetricsToken.
	MetricsToken secret.Value
	// Console configures the web console and the HTTP API on the HTTP server.
	Console ConsoleConfig
	// AuditLog, if set, is the file to which logins, denials and changes are appended.
	AuditLog string

	// Founders are the peer addresses of the founding voters, in the same order on every node.
	// Join are peer addresses of a cluster to join. Both lists need PeerListen.
	Founders, Join []string
	// NodeID, unless 0, is the ID that this node must have, take or replace.
	NodeID int32
	// OldestVersion is node.Config.OldestVersion.
	OldestVersion bool
	// NewAddresses is node.Config.NewAddresses.
	NewAddresses bool
	// PeerListen is the address of the peer listener. Only a single node runs without one.
	PeerListen string
	// PeerAdvertise is the address that peers dial, and a founder's entry in Founders. It defaults
	// to MainAddress(PeerListen).
	PeerAdvertise string
	// ClusterSecretFile holds the secrets for mutual TLS between nodes. It is reloaded.
	ClusterSecretFile string
	PeerTLS           PeerTLS

	// Bind, if set, opens the listeners in place of net.Listen. They must have TCP addresses, and
	// the broker closes them.
	Bind func(address netip.AddrPort) (net.Listener, error)
	// Dial, if set, opens the connections to other nodes.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// DropProduceResponse is optional; see server.Server.
	DropProduceResponse func() bool

	// Settings are the static broker settings, by Kafka name.
	Settings map[string]string
	// DiskReserveBytes, unless 0, is used for disk.reserve.bytes if Settings does not have it.
	DiskReserveBytes int64
	// Files limits the broker's file descriptors.
	Files FileLimits
	// Memory sizes the memory budgets, except for those that Settings has.
	Memory memlimit.Plan

	// Version and Revision label the oncemq_build_info metric.
	Version, Revision string
	// Logger receives the broker's log. If it is nil, nothing is logged.
	Logger *slog.Logger
	// OnReady, if set, is called with true just before clients are served, and with false when
	// shutdown begins.
	OnReady func(ready bool)
	// OnFatal is called when a write or fsync fails, which leaves the disk state unknown, or with
	// node.ErrSuperseded. The broker must not be used afterward, so OnFatal should end the process,
	// or cut the broker off from its disk and network. It may be called more than once and
	// concurrently.
	OnFatal func(error)
	// Panics contains the panics of logins and reads. With nil, as in tests, each ends the process.
	Panics *panics.Guard
}

// FileLimits divides the available file descriptors among their users, so that one cannot starve
// another. A zero field adds no limit.
type FileLimits struct {
	// Connections caps max.connections.
	Connections int
	// Data is the number of files in the data directory that are kept open.
	Data int
}

// CheckSettings returns an error if static is not a valid Config.Settings.
func CheckSettings(static map[string]string) error {
	for name, value := range static {
		s, err := settings.Broker(name)
		if err != nil {
			return err
		}
		if err := s.Validate(value); err != nil {
			return fmt.Errorf("invalid value %q for %s: %w", value, name, err)
		}
	}
	return nil
}

// resolve validates c and returns a copy with the defaults filled in.
func (c Config) resolve() (Config, error) {
	c.Listeners = c.kafkaListeners()
	switch {
	case c.Dir == "" || len(c.Listeners) == 0 || c.OnFatal == nil:
		return c, errors.New("broker config: Dir, Listen and OnFatal are required")
	case c.PeerListen == "" && len(c.Founders)+len(c.Join) > 0:
		return c, errors.New("broker config: Founders and Join need PeerListen")
	}

	err := errors.Join(
		CheckListeners(c.Listeners),
		c.FirstAdmin.Check(),
		c.PeerTLS.Check(c.ClusterSecretFile),
		c.CheckHTTPAuth(),
	)
	if err != nil {
		return c, fmt.Errorf("broker config: %w", err)
	}
	if key, err := c.Console.Check(c.HTTPAuth); err != nil {
		return c, fmt.Errorf("broker config: %s: %w", key, err)
	}

	// A setting that is given by name overrides the field.
	static := make(map[string]string)
	if c.DiskReserveBytes != 0 {
		static["disk.reserve.bytes"] = strconv.FormatInt(c.DiskReserveBytes, 10)
	}
	maps.Copy(static, c.Settings)
	if err := CheckSettings(static); err != nil {
		return c, fmt.Errorf("broker config: %w", err)
	}
	c.Settings = static

	c.PeerAdvertise = cmp.Or(c.PeerAdvertise, MainAddress(c.PeerListen))
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.FS == nil {
		c.FS = vfs.OS()
	}
	if c.OnReady == nil {
		c.OnReady = func(bool) {}
	}
	return c, nil
}
