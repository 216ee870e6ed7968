package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
)

type serveOptions struct {
	data, listen, advertise, http, rack string
	clusterID                           string
	peers                               peerOptions
	log                                 logOptions
	pprof                               bool
	settings                            map[string]string // by name, checked
}

const serveHelp = `Run a broker. Kafka clients reach it on --listen; GET /livez and GET /readyz on --http say
whether it lives and whether it is ready, GET /metrics has figures for Prometheus. SIGTERM or
Ctrl-C stops it: what it leads is handed over to other nodes, requests in flight are answered,
everything is on disk, and the exit code is 0.

Without --founders the broker is a cluster of its own.

The first start creates a cluster and logs its id. Pass that id as --cluster-id from then on,
so that an unmounted volume or a wrong --data is an error instead of a new, empty cluster.

Several nodes
  Three nodes keep each record on three disks and go on when one of them is away; five go on
  without two. Start each with the same list of founders, in the same order:

    host a:  oncemq serve --listen a:9092 --peer-listen a:9192 --founders a:9192,b:9192,c:9192
    host b:  oncemq serve --listen b:9092 --peer-listen b:9192 --founders a:9192,b:9192,c:9192
    host c:  oncemq serve --listen c:9092 --peer-listen c:9192 --founders a:9192,b:9192,c:9192

  The first time they wait for each other, and when all are there they are one cluster, once
  and for ever. Later a node starts with the same flags and data directory and is itself again;
  one whose directory was emptied is refused. A node is the founder that --peer-listen names;
  where it listens on another address than the others use, --peer-advertise says which one it
  is. There is no TLS and no authentication between nodes: keep --peer-listen inside a trusted
  network.

Exit codes: 1 failure, 2 usage, or founders or a cluster id that are not those of the data directory,
3 data directory, or a copy of it, in use by another process, 4 data directory of a newer format,
5 data directory corrupt in a place that all partitions need, or emptied; with --cluster-id
also missing or empty.

Configuration
  What a flag does not say, an environment variable can: ONCEMQ_ and the flag in capitals, such
  as ONCEMQ_PEER_LISTEN; and then a TOML file, named by --config or ONCEMQ_CONFIG:

    listen = "0.0.0.0:9092"
    founders = ["a:9192", "b:9192", "c:9192"]
    [broker]
    log.retention.hours = 720

  A flag counts before a variable, that before the file, and that before the default. What is
  not known is an error in all three places. --check-config shows what results, and from where.

Settings
  --set NAME=VALUE takes the broker settings of Kafka that there are, and a few of our own; so do
  variables such as ONCEMQ_BROKER_LOG_RETENTION_HOURS, and [broker] in the file. A setting that is
  not known, or not within its bounds, is an error. The defaults:

`

func serveCommand() *cobra.Command {
	var o serveOptions
	var check, asJSON bool
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a broker",
		Long:  serveHelp + settings.Help(),
		Example: `  oncemq serve
  oncemq serve --data /var/lib/oncemq --listen 0.0.0.0:9092 --advertise broker1.example.com:9092
  oncemq serve --set log.retention.hours=720 --set message.max.bytes=4194304`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := config.Load(cmd.Flags(), os.Environ(), readConfigFile)
			if err != nil {
				return err
			}
			if err := o.applyConfig(cfg); err != nil {
				return err
			}
			switch {
			case check && asJSON:
				return failed(cli.PrintJSON(cmd.OutOrStdout(), cfg.Values()...))
			case asJSON:
				return errors.New("--json goes with --check-config; for a log in JSON there is --log-format json")
			case check:
				_, err := fmt.Fprint(cmd.OutOrStdout(), cfg)
				return failed(err)
			}
			return failed(serve(cmd.Context(), o))
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&o.data, "data", "oncemq-data", "data directory; made when it does not exist")
	flags.StringVar(&o.clusterID, "cluster-id", "", "`ID` of the cluster that --data must belong to; a missing, empty or foreign data directory is then an error")
	flags.StringVar(&o.listen, "listen", "127.0.0.1:9092", "address for Kafka clients to connect to")
	flags.StringVar(&o.advertise, "advertise", "", "address that clients are told to connect to (default: --listen, with this machine's name in place of a wildcard)")
	flags.StringVar(&o.http, "http", "127.0.0.1:9644", "address for /livez, /readyz and /metrics")
	flags.BoolVar(&o.pprof, "pprof", false, "serve profiles of the process on --http, under /debug/pprof/")
	flags.StringVar(&o.peers.listen, "peer-listen", "", "address for the other nodes of the cluster to connect to")
	flags.StringVar(&o.peers.advertise, "peer-advertise", "", "this node's entry among the founders (default: --peer-listen)")
	flags.StringSliceVar(&o.peers.founders, "founders", nil, "the nodes that found the cluster, this one among them, `HOST:PORT[,...]`; the same on all")
	flags.StringVar(&o.rack, "rack", "", "`NAME` of the place where this node stands; the replicas of a partition are spread over the places")
	flags.StringVar(&o.log.format, "log-format", "text", "`FORMAT` of the log on standard error: text or json")
	flags.StringVar(&o.log.level, "log-level", "info", "lowest `LEVEL` that is logged: debug, info, warn or error")
	flags.StringArray(config.SetFlag, nil, "a broker setting, `NAME=VALUE`; may be repeated")
	flags.String(config.FileFlag, "", "TOML `FILE` with what neither a flag nor an environment variable says")
	flags.BoolVar(&check, config.CheckFlag, false, "print the whole configuration and where each value comes from, and start nothing")
	jsonFlag(cmd, &asJSON, "with --check-config: "+jsonUsage)
	completeSetting(cmd, config.SetFlag, settings.Brokers(), "=")
	completeWord(cmd, "log-format", "text", "json")
	completeWord(cmd, "log-level", "debug", "info", "warn", "error")
	return cmd
}

// configurationBytesMax bounds the file of --config.
const configFileBytesMax = 1 << 20

func readConfigFile(name string) ([]byte, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, configFileBytesMax+1))
	if err == nil && len(content) > configFileBytesMax {
		err = fmt.Errorf("%s has more than %d bytes", name, configFileBytesMax)
	}
	return content, err
}

// take finds mistakes in what was told, before anything is touched, and takes over what the flags do not hold.
func (o *serveOptions) applyConfig(told *config.Config) (err error) {
	if err := o.validate(told.Source); err != nil {
		return err
	}
	if o.peers, err = o.peers.validate(told.Source); err != nil {
		return err
	}
	if err := o.log.validate(told.Source); err != nil {
		return err
	}
	o.settings, err = told.Settings()
	return err
}

// check finds mistakes in the flags. place is where the value of a flag was told.
func (o *serveOptions) validate(source func(flag string) string) error {
	for _, f := range []struct{ flag, address string }{
		{"listen", o.listen}, {"http", o.http}, {"advertise", o.advertise},
	} {
		if f.flag == "advertise" && f.address == "" {
			continue
		}
		host, _, err := broker.SplitAddress(f.address)
		if err == nil && host != "" {
			err = metadata.CheckHost(host)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", source(f.flag), err)
		}
	}
	if err := metadata.CheckRack(o.rack); err != nil {
		return fmt.Errorf("%s: %w", source("rack"), err)
	}
	if o.clusterID != "" {
		if err := bootstrap.CheckClusterID(o.clusterID); err != nil {
			return fmt.Errorf("%s: %w", source("cluster-id"), err)
		}
	}
	if o.data == "" {
		return fmt.Errorf("%s: no directory", source("data"))
	}
	return nil
}

// serve runs a broker until ctx ends.
func serve(ctx context.Context, o serveOptions) error {
	defer keepHeapBallast()()
	logger := o.log.logger(os.Stderr)
	files, err := fileShares()
	if err != nil {
		return err
	}
	warnIfConnectionsCapped(settings.Defaults().With(o.settings).Connections, files.Connections, logger)
	b, err := broker.Start(ctx, broker.Config{
		Dir: o.data, ClusterID: o.clusterID, Rack: o.rack,
		Listen: o.listen, Advertise: o.advertise, HTTP: o.http, Pprof: o.pprof,
		Founders: o.peers.founders, PeerListen: o.peers.listen, PeerAdvertise: o.peers.advertise,
		Settings: o.settings, Files: files, Version: buildVersion(), Revision: revision(),
		Logger: logger, OnReady: systemdNotifier(logger), OnFatal: exitOnFatal(logger),
	})
	if errors.Is(err, context.Canceled) {
		logger.Info("stopped before it was ready", "reason", err)
		return nil
	}
	if err != nil {
		return nameListenFlag(err)
	}
	select {
	case <-ctx.Done():
	case <-b.Done():
	}
	return b.Close()
}

// nameListenFlag rewords a broker.ListenError to name the flag that sets the address. It returns
// other errors unchanged.
func nameListenFlag(err error) error {
	listenErr, ok := errors.AsType[*broker.ListenError](err)
	if !ok {
		return err
	}
	flag := map[broker.Listener]string{
		broker.KafkaListener: "listen", broker.PeerListener: "peer-listen", broker.HTTPListener: "http",
	}[listenErr.Listener]
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("--%s: %s is already in use: stop the other process or choose another port", flag, listenErr.Address)
	}
	return fmt.Errorf("--%s: %w", flag, listenErr.Err)
}

// warnOfConnections says when fewer connections are possible than somebody has asked for.
func warnIfConnectionsCapped(configured, limit int, logger *slog.Logger) {
	if limit < configured && configured != settings.Defaults().Connections {
		logger.Warn("max.connections is lowered: the process may open too few files (ulimit -n)", "max.connections", limit)
	}
}

// dieOf returns what ends the process when a write or sync has failed. What is on disk is unknown then, and only reading
// it back at the next start can tell; anything that this process did or said from here on could be wrong. So it could when
// another process runs as this node.
func exitOnFatal(logger *slog.Logger) func(error) {
	return func(err error) {
		if errors.Is(err, node.ErrSuperseded) {
			logger.Error("the process ends, since another one runs as this node: start only one of them, with the data directory that is not the copy",
				"error", err)
			os.Exit(exitInUse)
		}
		logger.Error("storage failed; the process ends so that nothing is answered that may not be on disk", "error", err)
		os.Exit(exitFailure)
	}
}
