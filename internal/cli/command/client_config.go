package command

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/cli/escape"
)

// clientConfigBytesMax limits a client properties file, which may hold certificates.
const clientConfigBytesMax = 1 << 20

// brokersFlag adds the flags of clientFlags to a command that takes only its brokers from them.
func brokersFlag(cmd *cobra.Command) *string {
	brokers, _ := clientFlags(cmd)
	return brokers
}

// clientFlags adds -b and -F with their Kafka names, and sets cmd.PreRunE to read the file. The
// brokers then come from -b, the file, the environment or the default, in that order.
func clientFlags(cmd *cobra.Command) (brokers *string, file *cli.ClientConfig) {
	flags := cmd.Flags()
	brokers = flags.StringP("bootstrap", "b", cmp.Or(os.Getenv(config.BootstrapEnv), cli.DefaultBroker),
		"bootstrap brokers, `HOST:PORT[,...]`; also --bootstrap-server; "+config.BootstrapEnv+" changes the default")
	path := flags.StringP("command-config", "F", "", "read Kafka or kcat client properties from `FILE`; flags take precedence")
	aliasFlag(cmd, "bootstrap", "bootstrap-server", "broker-list")
	aliasFlag(cmd, "command-config", "producer.config", "consumer.config")
	file = new(cli.ClientConfig)
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) (err error) {
		if !flags.Changed("command-config") {
			return nil
		}
		if *file, err = parseFlag("--command-config", *path, readClientConfig); err != nil {
			return err
		}
		for _, warning := range file.Warnings {
			cmd.PrintErrln("oncemq: warning: " + escape.Message(warning))
		}
		if file.Brokers != nil && !flags.Changed("bootstrap") {
			*brokers = strings.Join(file.Brokers, ",")
		}
		return nil
	}
	return brokers, file
}

func readClientConfig(path string) (cli.ClientConfig, error) {
	f, err := openPath(path)
	if err != nil {
		return cli.ClientConfig{}, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, clientConfigBytesMax+1))
	if err == nil && len(data) > clientConfigBytesMax {
		err = fmt.Errorf("%s is larger than %d bytes: expected a properties file", path, clientConfigBytesMax)
	}
	if err != nil {
		return cli.ClientConfig{}, err
	}
	return cli.ParseClientConfig(path, data)
}

// aliasFlag adds other names for a flag that takes a value. The help does not list them.
func aliasFlag(cmd *cobra.Command, name string, aliases ...string) {
	for _, alias := range aliases {
		cmd.Flags().VarPF(aliasValue{cmd.Flags(), name}, alias, "", "same as --"+name).Hidden = true
	}
}

// aliasValue sets another flag, exactly as if that flag had been given.
type aliasValue struct {
	flags *pflag.FlagSet
	name  string
}

// Set implements pflag.Value.
func (v aliasValue) Set(text string) error {
	flag := v.flags.Lookup(v.name)
	err := flag.Value.Set(text)
	flag.Changed = true
	return err
}

// String implements pflag.Value.
func (aliasValue) String() string { return "" }

// Type implements pflag.Value.
func (aliasValue) Type() string { return "alias" }
