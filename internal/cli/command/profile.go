package command

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/cli/profile"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// profileStore returns the user's profiles, where the XDG convention puts them.
func profileStore() profile.Store {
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

func completeProfiles(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	names, _ := profileStore().Names()
	return names, cobra.ShellCompDirectiveNoFileComp
}

func profileCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "profile",
		Short: "Save connections to clusters under a name",
		Long: `Save the brokers, TLS settings and login of a connection under a name.

A command takes its connection from the first of:

  1. --command-config FILE, if it has bootstrap.servers or security properties
  2. --profile NAME
  3. the profile that ` + config.ProfileEnv + ` names
  4. the current profile, unless -b or ` + config.BootstrapEnv + ` names a broker that it does not list

-b replaces the brokers of any of them. A profile is a client properties file that only you can
read, in $XDG_CONFIG_HOME/oncemq/profiles or ~/.config/oncemq/profiles. You may edit it.`,
		Args: rejectUnknownCommand,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(profileCreateCommand(), profileListCommand(), profileUseCommand(), profileDeleteCommand())
	return cmd
}

func profileCreateCommand() *cobra.Command {
	var o cli.CreateProfileOptions
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Save a connection",
		Long: `Save a connection from flags, from a client properties file, or from both. The profile holds a
copy of the password, and the absolute paths of certificates and keys.

` + clientHelp,
		Example: `  oncemq profile create dev -b localhost:9092
  oncemq profile create prod -b kafka.example.com:9094 --tls-ca ca.crt --user app --check --use
  oncemq profile create cloud --command-config client.properties`,
		Args:              exactlyOne("profile name"),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	readProperties := profileFlags(cmd)
	check := cmd.Flags().Bool("check", false, "log in before saving; waits up to 30 s for brokers that are starting")
	cmd.Flags().BoolVar(&o.Use, "use", false, "make it the current profile")
	cmd.Flags().BoolVar(&o.Replace, "replace", false, "replace a profile of that name")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.Name = args[0]
		if err := profile.CheckName(o.Name); err != nil {
			return err
		}
		if o.Properties, err = readProperties(); err != nil {
			return err
		}
		var brokers cli.Brokers
		if brokers.Security, err = clientsecurity.Parse(o.Properties); err != nil {
			return err
		}
		if brokers.Addresses, err = producerconfig.ParseBrokerList(o.Properties["bootstrap.servers"], brokers.Security.Protocol()); err != nil {
			return fmt.Errorf("--bootstrap: %w", err)
		}
		if *check {
			o.Check = &brokers
		}
		return failed(cli.CreateProfile(cmd.Context(), environment(), profileStore(), o))
	}
	return cmd
}

// profileFlags adds the flags that describe a connection. The returned function converts them to
// properties.
func profileFlags(cmd *cobra.Command) (read func() (map[string]string, error)) {
	flags := cmd.Flags()
	bootstrap := flags.StringP("bootstrap", "b", "", "bootstrap brokers, `HOST:PORT[,...]`")
	path := flags.StringP("command-config", "F", "", "copy the brokers and the security properties from `FILE`")
	aliasFlag(cmd, "bootstrap", "bootstrap-server", "broker-list")
	useTLS := flags.Bool("tls", false, "use TLS, and trust the system's CAs; implied by the other TLS flags")
	files := map[string]*string{
		"ssl.ca.location":          flags.String("tls-ca", "", "trust only the CA certificates in the PEM `FILE`"),
		"ssl.certificate.location": flags.String("tls-cert", "", "client certificate for mutual TLS, a PEM `FILE`"),
		"ssl.key.location":         flags.String("tls-key", "", "private key of --tls-cert, a PEM `FILE`"),
	}
	user := flags.String("user", "", "log in as `USER`, with a password")
	mechanism := flags.String("mechanism", clientsecurity.SCRAMSHA512, "SASL `MECHANISM` of --user: SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN")
	completeWord(cmd, "mechanism", clientsecurity.SCRAMSHA512, clientsecurity.SCRAMSHA256, clientsecurity.Plain)
	readPassword := passwordFlag(cmd, false)
	return func() (_ map[string]string, err error) {
		var file cli.ClientConfig
		if flags.Changed("command-config") {
			if file, err = parseFlag("--command-config", *path, readClientConfig); err != nil {
				return nil, err
			}
			printWarnings(cmd, file.Warnings)
		}
		p, protocol := file.ConnectionProperties(), file.Security.Protocol()
		p["bootstrap.servers"] = cmp.Or(*bootstrap, strings.Join(file.Brokers, ","))
		if p["bootstrap.servers"] == "" {
			return nil, errors.New("-b HOST:PORT is required, unless --command-config has bootstrap.servers")
		}
		for name, path := range files {
			if *path != "" {
				p[name], *useTLS = *path, true
			}
		}
		// An unset shell variable must not turn a layer off.
		for _, name := range []string{"tls-ca", "tls-cert", "tls-key", "user"} {
			if flag := flags.Lookup(name); flag.Changed && flag.Value.String() == "" {
				return nil, fmt.Errorf("--%s is empty", name)
			}
		}
		if *user != "" {
			password, err := readPassword(*user)
			if err != nil {
				return nil, err
			}
			maps.DeleteFunc(p, func(name, _ string) bool { return strings.HasPrefix(name, "sasl.") })
			p["sasl.mechanism"], p["sasl.username"], p["sasl.password"] = *mechanism, *user, password.Reveal()
		} else if flags.Changed("password-file") || flags.Changed("mechanism") {
			return nil, errors.New("--password-file and --mechanism require --user")
		}
		p["security.protocol"] = string(clientsecurity.ProtocolWith(protocol.UsesTLS() || *useTLS, protocol.UsesSASL() || *user != ""))
		return p, makePathsAbsolute(p)
	}
}

// makePathsAbsolute lets a profile work in any directory.
func makePathsAbsolute(properties map[string]string) (err error) {
	for name, value := range properties {
		if !clientsecurity.NamesFile(name, value) {
			continue
		}
		if value, err = expandHome(value); err == nil {
			properties[name], err = filepath.Abs(value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func profileListCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the profiles",
		Long:    "List the profiles, without their passwords.",
		Example: `  oncemq profile list`,
		Args:    noArguments,
	}
	jsonFlag(cmd, &asJSON, jsonUsage)
	cmd.RunE = func(*cobra.Command, []string) error {
		return failed(cli.ListProfiles(environment(), profileStore(), readProfile, asJSON))
	}
	return cmd
}

func profileUseCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "use NAME",
		Short: "Select the profile for commands that name none",
		Example: `  oncemq profile use prod
  oncemq profile use --none`,
		ValidArgsFunction: firstArgOnly(completeProfiles),
	}
	none := cmd.Flags().Bool("none", false, "use no profile")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if *none {
			return noArguments(cmd, args)
		}
		return exactlyOne("profile name")(cmd, args)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		result := "no profile is current"
		if *none {
			err = profileStore().ClearCurrent()
		} else {
			result, err = "the current profile is "+args[0], profileStore().Use(args[0])
		}
		if err != nil {
			return failed(err)
		}
		if name := os.Getenv(config.ProfileEnv); name != "" {
			printWarnings(cmd, []string{config.ProfileEnv + "=" + name + " takes precedence"})
		}
		return failed(escape.Linef(os.Stdout, "%s", result))
	}
	return cmd
}

func profileDeleteCommand() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:               "delete NAME",
		Short:             "Delete a profile",
		Long:              "Delete a profile and the password in it. The user remains in the cluster.",
		Example:           `  oncemq profile delete prod`,
		Args:              exactlyOne("profile name"),
		ValidArgsFunction: firstArgOnly(completeProfiles),
	}
	yesFlag(cmd, &yes)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return failed(cli.DeleteProfile(cmd.Context(), environment(), profileStore(), args[0], yes))
	}
	return cmd
}
