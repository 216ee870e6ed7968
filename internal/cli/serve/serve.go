// Package serve implements the commands that run brokers: `oncemq serve` and `oncemq dev`.
//
// It checks the whole configuration before it creates a file or opens a port, and then starts
// package broker. It also sets up what belongs to the process and not to a broker: the division of
// the open file limit, the memory limit, the heap ballast and the messages to systemd.
package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Process is what a broker needs from the program that runs it.
type Process struct {
	FS                vfs.FS // holds the data directory
	Version, Revision string // of the binary
	// Exit ends the process after an error that the broker must not survive.
	Exit func(*slog.Logger, error)
}

type serveOptions struct {
	data, listen, advertise, http, rack string
	defaultListener                     broker.ListenerConfig   // as the flags set it
	listeners                           []broker.ListenerConfig // see applyListeners
	firstAdmin                          firstAdminOptions
	clusterID                           clusterIDOptions
	defaultData                         string
	peers                               peerOptions
	protection                          protectionOptions
	registry                            cmdutil.SchemaRegistry
	log                                 logOptions
	guard                               *panics.Guard
	allowAnonymous, pprof               bool
	settings                            map[string]string // validated broker settings, by name
}

const serveHelp = `Run a broker. It serves Kafka clients on --listen, and a web console, an HTTP API, /livez,
/readyz and Prometheus /metrics on --http. On SIGTERM or Ctrl-C it transfers its leaderships to
other nodes, completes the requests in flight and exits with code 0, with all data on disk.

The first start creates a cluster. With --cluster-id-file, which the systemd unit sets, the node
remembers the cluster's ID outside --data. An unmounted volume or a wrong --data is then an error
instead of a new, empty cluster. --cluster-id gives the ID by hand, and overrides the file.

Beyond loopback, each Kafka listener needs a login and --peer-listen needs a cluster secret, or the
node does not start. On a trusted network, --allow-anonymous lifts both rules.

Listeners
  --tls-cert and --tls-key turn on TLS for --listen, and --tls-client-ca or --sasl make its clients
  authenticate. Named listeners serve other networks, each with its own address and security. A
  client is given the addresses of the listener that it used, so use the same names on all nodes:

    oncemq serve --allow-anonymous --listen :9092 --advertise oncemq:9092 \
      --listener host.listen=:29092 --listener host.advertise=localhost:29092

  A listener's keys are named like the flags above, and go under [listener.NAME] in the file. With
  named listeners, --listen opens only if you give it.

  Give the founders of a cluster with SASL --bootstrap-user and --bootstrap-password-file. That user
  may do everything, and creates the others with "oncemq user create".

Console
  The console is at http://localhost:9644/, and the API is under /v1. If the Kafka listeners require
  a login, or with --http-auth, so do the console, the API and /metrics. They accept passwords and
  OAuth tokens over TLS or from loopback. --oidc-client-id adds single sign-on, and
  --metrics-token-file admits a scraper to /metrics alone. Without logins, the console and the API
  serve only clients on loopback, as User:ANONYMOUS, or everyone with --http-allow-anonymous. ACLs
  apply in each case. With --schema-registry, both show and search Avro, Protobuf and JSON Schema
  records as JSON.

Clusters
  Without --founders or --join the broker is a single-node cluster. Three nodes store each record
  three times and tolerate one failure. Five nodes with five replicas tolerate two. Start every node
  with the same founding voters, in the same order, and add the flags for logins and the secret:

    host a:  oncemq serve --listen a:9092 --peer-listen a:9192 --founders a:9192,b:9192,c:9192
    host b:  oncemq serve --listen b:9092 --peer-listen b:9192 --founders a:9192,b:9192,c:9192
    host c:  oncemq serve --listen c:9092 --peer-listen c:9192 --founders a:9192,b:9192,c:9192

  The first start waits for all of them and bootstraps the cluster, which happens only once. Until
  then the list can be corrected. --peer-listen identifies the node in --founders. If it listens
  on another address than its peers dial, set --peer-advertise. With --cluster-secret-file the
  nodes connect with mutual TLS, and --peer-tls=off does without it on a trusted network. To add a
  secret to a running cluster, restart each node with it and --peer-tls=optional, then each without
  that flag.

  To add a node, give it the peer addresses of some existing ones. A single node must first be
  restarted with --peer-listen. --join never creates a cluster; with --founders as well, the listed
  nodes create one and the others join it.

    host d:  oncemq serve --listen d:9092 --peer-listen d:9192 --join a:9192,b:9192

  To replace a dead disk, run the same command on an empty one. It takes the place of the silent
  node that has its peer address, or --node-id. With a given or remembered ID, that needs --join.

Exit codes
  1  failure
  2  usage error, or the flags do not match the data directory, the cluster or its version
  3  another process is using the data directory or a copy of it
  4  the data directory has a newer format
  5  the data directory has node-wide corruption, was replaced or is out of date; or it is empty,
     which a given or remembered cluster ID allows only with --join

Configuration
  A flag can also be set by an environment variable (ONCEMQ_ and the flag in upper case, such as
  ONCEMQ_PEER_LISTEN), or in a TOML file named by --config or ONCEMQ_CONFIG:

    listen = "0.0.0.0:9092"
    sasl = ["SCRAM-SHA-512"]
    founders = ["a:9192", "b:9192", "c:9192"]
    [broker]
    log.retention.hours = 720

  Precedence is flag, environment, file, default. An unknown key is an error in every source.
  --check-config prints the result and the source of each value.

  A file with the extension .properties is read as Kafka's server.properties. Its listeners, log.dirs
  and supported settings apply, tuning keys are ignored with a warning, and an unsupported setting
  that affects data or security is an error. KAFKA_* variables are ignored with a warning that names
  their equivalent.

Settings
  Set Kafka's broker settings, and a few specific to OnceMQ, with --set NAME=VALUE, with variables
  such as ONCEMQ_BROKER_LOG_RETENTION_HOURS, or under [broker] in the file. An unknown setting or
  a value out of range is an error. The defaults:

`

// Command returns `oncemq serve`.
func Command(process Process) *cobra.Command {
	var o serveOptions
	var check, asJSON bool
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a broker",
		Long:  serveHelp + settings.Help(),
		Example: `  oncemq serve
  oncemq serve --listen 0.0.0.0:9092 --sasl SCRAM-SHA-512 --bootstrap-user admin --bootstrap-password-file admin.pw
  oncemq serve --set log.retention.hours=720 --set message.max.bytes=4194304`,
		Args: cmdutil.NoArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return o.run(cmd, process, check, asJSON)
		},
	}

	flags := cmd.Flags()
	flags.StringVar(&o.data, "data", "oncemq-data", "data directory; created if it does not exist")
	flags.StringVar(&o.defaultData, config.DefaultDataFlag, "",
		"data directory `DIR` if no flag, variable or file sets --data; for service managers")
	o.clusterID.addFlags(flags)

	o.defaultListener = broker.ListenerConfig{Name: broker.DefaultListener, Listen: "127.0.0.1:9092"}
	config.AddListenerFlags(flags, listenerFlags(&o.defaultListener))
	o.firstAdmin.addFlags(flags)
	flags.BoolVar(&o.allowAnonymous, allowAnonymousFlag, false,
		"permit Kafka listeners without a login, and --peer-listen without a cluster secret, beyond loopback")
	listenFlag(flags, &o.http, "http", "127.0.0.1:9644",
		"address to listen on for the console, the HTTP API, /livez, /readyz and /metrics, "+
			"or a comma-separated list; if not given, also [::1]")
	flags.BoolVar(&o.pprof, "pprof", false, "serve pprof profiles on --http, under /debug/pprof/")

	listenFlag(flags, &o.peers.listen, "peer-listen", "",
		"address to listen on for the other nodes of the cluster, or a comma-separated list")
	flags.StringVar(&o.peers.advertise, "peer-advertise", "",
		"address that the other nodes dial, and a founder's entry in --founders (default: --peer-listen)")
	flags.StringSliceVar(&o.peers.founders, "founders", nil,
		"peer addresses of the founding voters, including this node, `HOST:PORT[,...]`; the same on all nodes")
	flags.StringSliceVar(&o.peers.join, "join", nil,
		"peer addresses of nodes of an existing cluster, `HOST:PORT[,...]`, which an empty --data joins")
	flags.Int32Var(&o.peers.nodeID, "node-id", 0,
		"node `ID` that an empty --data takes or replaces "+
			"(default: that of the node with this peer address, or the next free one)")

	o.protection.addFlags(cmd)
	o.registry.AddFlags(flags, cmdutil.ToDecode)
	flags.StringVar(&o.rack, "rack", "",
		"`NAME` of this node's rack or zone; a partition's replicas are spread across racks")
	flags.StringVar(&o.log.format, "log-format", "text", "`FORMAT` of the log on stderr: text or json")
	flags.StringVar(&o.log.level, "log-level", "info", "minimum log `LEVEL`: debug, info, warn or error")

	flags.StringArray(config.SetFlag, nil, "broker setting, `NAME=VALUE`; may be repeated")
	flags.String(config.FileFlag, "",
		"configuration `FILE`, in TOML or as Kafka's server.properties; flags and environment variables override it")
	flags.BoolVar(&check, config.CheckFlag, false, "print the configuration with the source of each value, and exit")
	cmdutil.JSONFlag(cmd, &asJSON, "with --check-config: "+cmdutil.JSONUsage)

	cmdutil.CompleteSetting(cmd, config.SetFlag, settings.Brokers(), "=")
	cmdutil.CompleteWord(cmd, "log-format", logFormats...)
	cmdutil.CompleteWord(cmd, "log-level", logLevels...)
	return cmd
}

// run loads and validates the configuration. It then runs a broker, or with check only prints the
// configuration.
func (o *serveOptions) run(cmd *cobra.Command, process Process, check, asJSON bool) error {
	cfg, err := config.Load(cmd.Flags(), os.Environ(), readConfigFile)
	if err != nil {
		return err
	}

	// The warnings come first, because they may explain an error.
	err = o.applyConfig(cfg)
	for _, w := range cfg.Warnings() {
		o.log.logger(cmd.ErrOrStderr()).Warn(w.Message, w.Attrs...)
	}
	if check && err == nil {
		o.warnBeforeStart(o.log.logger(cmd.ErrOrStderr()))
	}

	switch {
	case err != nil:
		return cfg.Redact(err)
	case check && asJSON:
		return cmdutil.Failed(cmdutil.PrintJSON(cmd.OutOrStdout(), cfg.Values()...))
	case asJSON:
		return errors.New("--json requires --check-config; for JSON logs, use --log-format json")
	case check:
		_, err := fmt.Fprint(cmd.OutOrStdout(), cfg)
		return cmdutil.Failed(err)
	}

	o.useBothLoopbacks(cfg)
	return cmdutil.Failed(cfg.Redact(serve(cmd.Context(), process, *o)))
}

// configFileBytesMax limits the size of the --config file.
const configFileBytesMax = 1 << 20

func readConfigFile(name string) ([]byte, error) { return cmdutil.ReadPath(name, configFileBytesMax) }

// applyConfig validates the merged configuration before anything is touched, and stores its broker
// settings in o.
func (o *serveOptions) applyConfig(cfg *config.Config) (err error) {
	if err := o.applyListeners(cfg); err != nil {
		return err
	}
	if err := o.firstAdmin.load(cfg); err != nil {
		return err
	}
	if err := o.validate(cfg.Source); err != nil {
		return err
	}

	if o.data, err = cmdutil.ExpandHome(o.data); err == nil {
		err = cmp.Or(checkNotKafkaDirectory(o.data), checkNoDataLeftBehind(o.data, o.defaultData))
	}
	if err != nil {
		return fmt.Errorf("%s: %w", cfg.Source("data"), err)
	}

	if err := o.clusterID.load(cfg, o.data); err != nil {
		return err
	}

	// The rules for the peer flags depend on whether the data directory is empty.
	if o.peers, err = o.peers.validate(bootstrap.IsEmpty(vfs.OS(), o.data), cfg.Source); err != nil {
		return err
	}
	if err := o.applyProtection(cfg); err != nil {
		return err
	}

	if err := o.checkClosed(cfg); err != nil {
		return err
	}

	o.guard = cmdutil.NewGuard(o.log.logger(os.Stderr))
	if o.protection.console.Schemas, err = o.registry.Open(processMemory(), o.guard, cfg.Source); err != nil {
		return err
	}

	if err := o.log.validate(cfg.Source); err != nil {
		return err
	}
	o.settings, err = cfg.Settings()
	return err
}

// validate checks the HTTP address, rack and data directory. source names where a flag's value
// was set.
func (o *serveOptions) validate(source func(flag string) string) error {
	if err := broker.CheckAddresses(broker.SplitList(o.http)...); err != nil {
		return fmt.Errorf("%s: %w", source("http"), err)
	}
	if err := metadata.CheckRack(o.rack); err != nil {
		return fmt.Errorf("%s: %w", source("rack"), err)
	}
	if o.data == "" {
		return fmt.Errorf("%s: a directory is required", source("data"))
	}
	return nil
}

// serve runs a broker until ctx ends.
func serve(ctx context.Context, process Process, o serveOptions) error {
	logger := o.log.logger(os.Stderr)
	defer o.protection.console.Schemas.Close()

	// The limits on memory and open files belong to the process. The broker gets its parts of
	// them.
	memory := memoryPlan(logger)
	stopManagingHeap := manageHeap(memory)
	defer stopManagingHeap()
	files, err := fileLimits()
	if err != nil {
		return err
	}
	warnIfConnectionsCapped(settings.Defaults().With(o.settings).Connections, files.Connections, logger)

	b, err := broker.Start(ctx, broker.Config{
		Dir:               o.data,
		FS:                process.FS,
		ClusterID:         o.clusterID.expected(),
		OnCluster:         o.clusterID.remember,
		Rack:              o.rack,
		FirstAdmin:        o.firstAdmin.FirstAdmin,
		Listen:            o.listen,
		Advertise:         o.advertise,
		Listeners:         o.listeners,
		HTTP:              o.http,
		Pprof:             o.pprof,
		Founders:          o.peers.founders,
		Join:              o.peers.join,
		NodeID:            o.peers.nodeID,
		PeerListen:        o.peers.listen,
		PeerAdvertise:     o.peers.advertise,
		ClusterSecretFile: o.protection.clusterSecretFile,
		PeerTLS:           o.protection.peerTLS,
		HTTPTLS:           o.protection.httpTLS,
		HTTPAuth:          o.protection.httpAuth,
		MetricsToken:      o.protection.metricsToken,
		InitialACLMode:    o.protection.initialACLMode,
		Console:           o.protection.console,
		AuditLog:          o.protection.auditLog,
		Settings:          o.settings,
		Files:             files,
		Memory:            memory,
		Version:           process.Version,
		Revision:          process.Revision,
		Logger:            logger,
		Panics:            o.guard,
		OnReady:           systemdNotifier(logger),
		OnFatal:           func(err error) { process.Exit(logger, err) },
	})

	// A signal during the start is an ordinary stop.
	if errors.Is(err, context.Canceled) {
		logger.Info("stopped during startup", "reason", err)
		return nil
	}
	if err != nil {
		return o.clusterID.nameFile(nameListenFlag(err))
	}

	// The broker stops by itself only if a Kafka listener fails, and Close then returns the reason.
	select {
	case <-ctx.Done():
	case <-b.Done():
	}
	return b.Close()
}

// checkNotKafkaDirectory rejects a log directory of Kafka. A broker would start an empty cluster
// next to Kafka's files, which would look like the loss of all topics. A directory in which OnceMQ
// has already run is accepted.
func checkNotKafkaDirectory(dir string) error {
	if cmdutil.Exists(filepath.Join(dir, "groups")) {
		return nil
	}
	for _, name := range []string{"meta.properties", "__cluster_metadata-0", "recovery-point-offset-checkpoint"} {
		if cmdutil.Exists(filepath.Join(dir, name)) {
			return fmt.Errorf("%s is a Kafka data directory (it has %s), which OnceMQ cannot read; "+
				"set --data to another directory, and copy the topics with `oncemq consume` and `oncemq produce`", dir, name)
		}
	}
	return nil
}

// checkNoDataLeftBehind rejects dir if defaultDir, which may be "", is another directory and holds
// a node's data. A systemd unit may have overridden "data" in the file, so that key can name a
// directory that the node has never used.
func checkNoDataLeftBehind(dir, defaultDir string) error {
	defaultDir, err := cmdutil.ExpandHome(defaultDir)
	if err != nil || defaultDir == "" {
		return err
	}
	if isSameFile(dir, defaultDir) || bootstrap.IsEmpty(vfs.OS(), defaultDir) {
		return nil
	}
	return fmt.Errorf("cannot use %s while the default data directory %s holds a node's data; "+
		"move that data away, or remove this setting to use it", dir, defaultDir)
}

// isSameFile reports whether two paths are equal, or lead to the same existing file.
func isSameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return a == b || errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
