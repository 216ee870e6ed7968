package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/cli/profile"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// brokersFlag adds the flags of clientFlags to a command that takes only its connection from them.
func brokersFlag(cmd *cobra.Command) (brokers func() (cli.Brokers, error)) {
	brokers, _ = clientFlags(cmd)
	return brokers
}

// clientFlags adds -b and -F with their Kafka names, and --profile. After the flags are parsed,
// brokers reads the files, sets file and returns the connection. Its errors are usage errors.
func clientFlags(cmd *cobra.Command) (brokers func() (cli.Brokers, error), file *cli.ClientConfig) {
	flags := cmd.Flags()
	flags.StringP("bootstrap", "b", cmp.Or(os.Getenv(config.BootstrapEnv), cli.DefaultBroker),
		"bootstrap brokers, `HOST:PORT[,...]`; also --bootstrap-server; "+config.BootstrapEnv+" changes the default")
	flags.StringP("command-config", "F", "", "read Kafka or kcat client properties, such as TLS and SASL, from `FILE`; flags take precedence")
	flags.String("profile", "", "connect as the profile `NAME` says; see oncemq profile")
	_ = cmd.RegisterFlagCompletionFunc("profile", completeProfiles)
	aliasFlag(cmd, "bootstrap", "bootstrap-server", "broker-list")
	aliasFlag(cmd, "command-config", "producer.config", "consumer.config")
	file = new(cli.ClientConfig)
	return func() (brokers cli.Brokers, err error) {
		if brokers, *file, err = loadConnection(cmd); err == nil {
			printWarnings(cmd, file.Warnings)
			cmd.SetContext(context.WithValue(cmd.Context(), securityKey{}, brokers.Security))
		}
		return brokers, err
	}, file
}

func printWarnings(cmd *cobra.Command, warnings []string) {
	for _, warning := range warnings {
		cmd.PrintErrln("oncemq: warning: " + escape.Message(warning))
	}
}

// loadConnection returns the connection that the flags of clientFlags select, and the properties of
// the file and the profile. The brokers come from -b, those properties, the environment or the
// default, in that order.
func loadConnection(cmd *cobra.Command) (brokers cli.Brokers, file cli.ClientConfig, err error) {
	var flags []string
	if path := cmd.Flag("command-config"); path.Changed {
		if file, err = parseFlag("--command-config", path.Value.String(), readClientConfig); err != nil {
			return brokers, file, err
		}
		flags = append(flags, "-F", textfile.ShellWord(path.Value.String()))
	}
	name, saved, err := selectProfile(cmd, file)
	if err != nil {
		return brokers, file, err
	}
	if name != "" {
		file, flags = file.Over(saved), append(flags, "--profile", name)
	}
	brokers = cli.Brokers{Addresses: file.Brokers, Security: file.Security}
	if bootstrap := cmd.Flag("bootstrap"); bootstrap.Changed || file.Brokers == nil {
		if brokers.Addresses, err = producerconfig.ParseBrokers(bootstrap.Value.String(), file.Security.Protocol()); err != nil {
			return brokers, file, fmt.Errorf("--bootstrap: %w", err)
		}
		flags = append(flags, "-b", strings.Join(brokers.Addresses, ","))
	}
	brokers.Flags = strings.Join(flags, " ")
	return brokers, file, nil
}

// selectProfile returns the profile that applies, or no name. One that `oncemq profile use` has
// selected applies only to its own brokers, so that -b never sends its password to another cluster.
func selectProfile(cmd *cobra.Command, file cli.ClientConfig) (name string, saved cli.ClientConfig, err error) {
	flag, bootstrap := cmd.Flag("profile"), cmd.Flag("bootstrap")
	switch connects := len(file.ConnectionProperties()) > 0; {
	case connects && flag.Changed:
		return "", saved, errors.New("--profile conflicts with --command-config, whose file has bootstrap.servers or security properties")
	case connects:
		return "", saved, nil
	case flag.Changed:
		saved, err = parseFlag("--profile", flag.Value.String(), readProfile)
		return flag.Value.String(), saved, err
	}
	if name = os.Getenv(config.ProfileEnv); name != "" {
		saved, err = parseFlag(config.ProfileEnv, name, readProfile)
		return name, saved, err
	}
	if name = profileStore().Current(); name == "" {
		return "", saved, nil
	}
	if bootstrap.Changed || os.Getenv(config.BootstrapEnv) != "" {
		own := profileStore().Brokers(name)
		given, err := producerconfig.ParseBrokers(bootstrap.Value.String(), clientsecurity.Plaintext)
		if err != nil || slices.ContainsFunc(given, func(address string) bool { return !slices.Contains(own, address) }) {
			return "", saved, nil
		}
	}
	saved, err = parseFlag("current profile", name, readProfile)
	return name, saved, err
}

func readProfile(name string) (cli.ClientConfig, error) {
	data, err := profileStore().Read(name)
	if err != nil {
		return cli.ClientConfig{}, err
	}
	return cli.ParseClientConfig(profileStore().Path(name), data, expandHome)
}

func readClientConfig(path string) (cli.ClientConfig, error) {
	f, err := openPath(path)
	if err != nil {
		return cli.ClientConfig{}, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, profile.BytesMax+1))
	if err == nil && len(data) > profile.BytesMax {
		err = fmt.Errorf("%s is larger than %d bytes: expected a properties file", path, profile.BytesMax)
	}
	if err != nil {
		return cli.ClientConfig{}, err
	}
	return cli.ParseClientConfig(path, data, expandHome)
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
