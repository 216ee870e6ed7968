package cmdutil

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli/clientconfig"
	"github.com/oncemq/oncemq/internal/cli/profile"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// Client holds the flags with which a command selects its cluster and its login.
type Client struct {
	// Config has the properties of --command-config and the profile, once Load has succeeded.
	Config clientconfig.File

	cmd     *cobra.Command
	brokers *Brokers // nil until Load has succeeded
}

// ClientFlags adds -b and -F with their Kafka names, and --profile.
func ClientFlags(cmd *cobra.Command) *Client {
	flags := cmd.Flags()
	flags.StringP("bootstrap", "b", cmp.Or(os.Getenv(config.BootstrapEnv), DefaultBroker),
		"bootstrap brokers, `HOST:PORT[,...]`; also --bootstrap-server; "+config.BootstrapEnv+" changes the default")
	flags.StringP("command-config", "F", "", "read Kafka or kcat client properties, such as TLS and SASL, from `FILE`; flags take precedence")
	flags.String("profile", "", "connect with the profile `NAME`; see oncemq profile")
	_ = cmd.RegisterFlagCompletionFunc("profile", CompleteProfiles)
	AliasFlag(cmd, "bootstrap", "bootstrap-server", "broker-list")
	AliasFlag(cmd, "command-config", "producer.config", "consumer.config")
	return &Client{cmd: cmd}
}

// Load returns the brokers that the parsed flags select. The first call reads the properties and
// prints their warnings. Its errors are usage errors.
func (c *Client) Load() (Brokers, error) {
	if c.brokers != nil {
		return *c.brokers, nil
	}
	brokers, file, err := loadConnection(c.cmd)
	if err != nil {
		return brokers, err
	}
	PrintWarnings(c.cmd, file.Warnings)
	c.cmd.SetContext(context.WithValue(c.cmd.Context(), securityKey{}, brokers.Security))
	brokers.dial = EnvOf(c.cmd).Dial
	c.brokers, c.Config = &brokers, file
	return brokers, nil
}

// Work is what a command does once it is connected.
type Work func(context.Context, Env, *Connection) error

// Run calls Load, connects, and calls run with the connection, which it closes afterward. It
// applies Failed to all errors but those of Load.
func (c *Client) Run(run Work) error {
	brokers, err := c.Load()
	if err != nil {
		return err
	}
	ctx, env := c.cmd.Context(), EnvOf(c.cmd)
	conn, err := ConnectToNodes(ctx, brokers, env.Reporter(), adminclient.Options()...)
	if err != nil {
		return Failed(err)
	}
	defer conn.Close()
	return Failed(run(ctx, env, conn))
}

// RunAdmin is Run for a command that uses only OnceMQ's own API. Such a command shows unreachable
// nodes in its output, so the connection does not report them.
func (c *Client) RunAdmin(run func(context.Context, Env, *ClusterAdmin) error) error {
	brokers, err := c.Load()
	if err != nil {
		return err
	}
	ctx, env := c.cmd.Context(), EnvOf(c.cmd)
	conn, err := Connect(ctx, brokers, &Reporter{w: io.Discard}, adminclient.Options()...)
	if err != nil {
		return Failed(err)
	}
	defer conn.Close()
	admin := NewClusterAdmin(conn)
	admin.reporter = env.Reporter()
	return Failed(run(ctx, env, admin))
}

// securityKey is the context key of the *clientsecurity.Config with which a command connects.
type securityKey struct{}

// SecurityOf returns the TLS and SASL settings of a command that has run, and whether it got as far
// as Client.Load.
func SecurityOf(cmd *cobra.Command) (security *clientsecurity.Config, loaded bool) {
	security, loaded = cmd.Context().Value(securityKey{}).(*clientsecurity.Config)
	return security, loaded
}

// PrintWarnings prints each warning as an escaped line on the command's stderr.
func PrintWarnings(cmd *cobra.Command, warnings []string) {
	for _, warning := range warnings {
		cmd.PrintErrln("oncemq: warning: " + escape.Message(warning))
	}
}

// loadConnection returns the connection that the flags of ClientFlags select, and the properties of
// the file and the profile. The brokers come from -b, those properties, the environment or the
// default, in that order.
func loadConnection(cmd *cobra.Command) (brokers Brokers, file clientconfig.File, err error) {
	var flags []string
	if path := cmd.Flag("command-config"); path.Changed {
		if file, err = ParseFlag("--command-config", path.Value.String(), ReadClientConfig); err != nil {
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
	brokers = Brokers{Addresses: file.Brokers, Security: file.Security, profile: name}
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
func selectProfile(cmd *cobra.Command, file clientconfig.File) (name string, saved clientconfig.File, err error) {
	flag, bootstrap := cmd.Flag("profile"), cmd.Flag("bootstrap")
	switch connects := len(file.ConnectionProperties()) > 0; {
	case connects && flag.Changed:
		return "", saved, errors.New("--profile conflicts with --command-config, whose file has bootstrap.servers or security properties")
	case connects:
		return "", saved, nil
	case flag.Changed:
		saved, err = ParseFlag("--profile", flag.Value.String(), ReadProfile)
		return flag.Value.String(), saved, err
	}
	if name = os.Getenv(config.ProfileEnv); name != "" {
		saved, err = ParseFlag(config.ProfileEnv, name, ReadProfile)
		return name, saved, err
	}
	if name = ProfileStore().Current(); name == "" {
		return "", saved, nil
	}
	if bootstrap.Changed || os.Getenv(config.BootstrapEnv) != "" {
		own := ProfileStore().Brokers(name)
		given, err := producerconfig.ParseBrokers(bootstrap.Value.String(), clientsecurity.Plaintext)
		if err != nil || slices.ContainsFunc(given, func(address string) bool { return !slices.Contains(own, address) }) {
			return "", saved, nil
		}
	}
	saved, err = ParseFlag("current profile", name, ReadProfile)
	return name, saved, err
}

// ReadProfile reads and parses the user's profile of that name.
func ReadProfile(name string) (clientconfig.File, error) {
	data, err := ProfileStore().Read(name)
	if err != nil {
		return clientconfig.File{}, err
	}
	return clientconfig.Parse(ProfileStore().Path(name), data, ExpandHome)
}

// ReadClientConfig reads and parses a properties file of at most profile.BytesMax bytes.
func ReadClientConfig(path string) (clientconfig.File, error) {
	data, err := ReadPath(path, profile.BytesMax)
	if err != nil {
		return clientconfig.File{}, err
	}
	return clientconfig.Parse(path, data, ExpandHome)
}

// ProfileStore returns the user's profiles, where the XDG convention puts them.
func ProfileStore() profile.Store {
	base := os.Getenv("XDG_CONFIG_HOME")
	if !filepath.IsAbs(base) {
		home, err := os.UserHomeDir()
		if err != nil {
			return ""
		}
		base = filepath.Join(home, ".config")
	}
	return profile.Store(filepath.Join(base, "oncemq", "profiles"))
}
