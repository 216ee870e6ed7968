package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli/clientconfig"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/profile"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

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
read, in $XDG_CONFIG_HOME/oncemq/profiles or ~/.config/oncemq/profiles. You may edit it. It holds
the password unencrypted.`,
	}
	return cmdutil.WithSubcommands(cmd, profileCreateCommand(), profileListCommand(), profileUseCommand(), profileDeleteCommand())
}

// createProfileOptions is the command line of `profile create`.
type createProfileOptions struct {
	name       string
	properties map[string]string // with absolute paths
	// check, if not nil, is the connection that properties describe. It must work before they are saved.
	check        *cmdutil.Brokers
	replace, use bool
}

func profileCreateCommand() *cobra.Command {
	var o createProfileOptions
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Save a connection",
		Long: `Save a connection from flags, from a client properties file, or from both. The profile holds a
copy of the password, and the absolute paths of certificates and keys.

` + cmdutil.ClientHelp,
		Example: `  oncemq profile create dev -b localhost:9092
  oncemq profile create prod -b kafka.example.com:9094 --tls-ca ca.crt --user app --check --use
  oncemq profile create cloud --command-config client.properties`,
		Args:              cmdutil.ExactlyOne("profile name"),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	readProperties := profileFlags(cmd)
	check := cmd.Flags().Bool("check", false, "log in before saving; waits up to 30 s for brokers that are starting")
	cmd.Flags().BoolVar(&o.use, "use", false, "make it the current profile")
	cmd.Flags().BoolVar(&o.replace, "replace", false, "replace a profile of that name")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		o.name = args[0]
		if err := profile.CheckName(o.name); err != nil {
			return err
		}
		if o.properties, err = readProperties(); err != nil {
			return err
		}
		var brokers cmdutil.Brokers
		if brokers.Security, err = clientsecurity.Parse(o.properties); err != nil {
			return err
		}
		if brokers.Addresses, err = producerconfig.ParseBrokerList(o.properties["bootstrap.servers"], brokers.Security.Protocol()); err != nil {
			return fmt.Errorf("--bootstrap: %w", err)
		}
		if *check {
			o.check = &brokers
		}
		return cmdutil.Failed(createProfile(cmd.Context(), cmdutil.EnvOf(cmd), cmdutil.ProfileStore(), o))
	}
	return cmd
}

// profileFlags adds the flags that describe a connection. The returned function converts them to
// properties.
func profileFlags(cmd *cobra.Command) (read func() (map[string]string, error)) {
	flags := cmd.Flags()
	bootstrap := flags.StringP("bootstrap", "b", "", "bootstrap brokers, `HOST:PORT[,...]`")
	path := flags.StringP("command-config", "F", "", "copy the brokers and the security properties from `FILE`")
	cmdutil.AliasFlag(cmd, "bootstrap", "bootstrap-server", "broker-list")
	useTLS := flags.Bool("tls", false, "use TLS, and trust the system's CAs; implied by the other TLS flags")
	files := map[string]*string{
		"ssl.ca.location":          flags.String("tls-ca", "", "trust only the CA certificates in `FILE`"),
		"ssl.certificate.location": flags.String("tls-cert", "", "`FILE` with the client certificate for mutual TLS"),
		"ssl.key.location":         flags.String("tls-key", "", "`FILE` with the key of --tls-cert; if it is encrypted, set ssl.key.password in --command-config"),
	}
	user := flags.String("user", "", "log in as `USER`, with a password")
	mechanism := flags.String("mechanism", clientsecurity.SCRAMSHA512, "SASL `MECHANISM` of --user: SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN")
	cmdutil.CompleteWord(cmd, "mechanism", clientsecurity.SCRAMSHA512, clientsecurity.SCRAMSHA256, clientsecurity.Plain)
	readPassword := cmdutil.PasswordFlag(cmd, false)
	return func() (_ map[string]string, err error) {
		var file clientconfig.File
		if flags.Changed("command-config") {
			if file, err = cmdutil.ParseFlag("--command-config", *path, cmdutil.ReadClientConfig); err != nil {
				return nil, err
			}
			cmdutil.PrintWarnings(cmd, file.Warnings)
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
		return p, cmdutil.MakePathsAbsolute(p)
	}
}

// createProfile saves a profile.
func createProfile(ctx context.Context, env cmdutil.Env, store profile.Store, o createProfileOptions) error {
	if o.check != nil {
		if err := awaitLogin(ctx, env, *o.check); err != nil {
			if refused, ok := errors.AsType[*cmdutil.RefusedError](err); ok {
				refused.Hint = "this command sets TLS with --tls, --tls-ca, --tls-cert and --tls-key, and the login with --user, --password-file and --mechanism"
			}
			return fmt.Errorf("%w\nprofile %s was not saved", err, o.name)
		}
	}
	if err := store.Write(o.name, o.properties, o.replace); err != nil {
		return err
	}
	if !o.use {
		return escape.Linef(env.Out, "saved profile %s in %s; select it with --profile %[1]s or `oncemq profile use %[1]s`", o.name, store.Path(o.name))
	}
	if err := store.Use(o.name); err != nil {
		return err
	}
	return escape.Linef(env.Out, "saved profile %s in %s; it is now the current profile", o.name, store.Path(o.name))
}

// startupWait is how long awaitLogin waits for a cluster that is starting.
const startupWait = 30 * time.Second

// awaitLogin connects as any command would, but retries until a broker responds or refuses.
func awaitLogin(ctx context.Context, env cmdutil.Env, brokers cmdutil.Brokers) error {
	n, start := env.Reporter(), env.Now()
	defer n.Watch(cmdutil.Waiting("waiting for a broker"))()
	for {
		c, err := cmdutil.ConnectToNodes(ctx, brokers, n)
		if err == nil {
			c.Close()
			return nil
		}
		if _, refused := errors.AsType[*clientsecurity.Error](err); refused || env.Now().Sub(start) > startupWait {
			return err
		}
		if !delay.Sleep(ctx, adminclient.RetryInterval) {
			return cmdutil.ErrInterrupted
		}
	}
}

func profileListCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the profiles",
		Long:    "List the profiles, without their passwords.",
		Example: `  oncemq profile list`,
		Args:    cmdutil.NoArguments,
	}
	cmdutil.JSONFlag(cmd, &asJSON, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return cmdutil.Failed(listProfiles(cmdutil.EnvOf(cmd), cmdutil.ProfileStore(), asJSON))
	}
	return cmd
}

// profileSummary is what may be shown of a profile.
type profileSummary struct {
	Profile   string   `json:"profile"`             // the profile's name
	Current   bool     `json:"current"`             // true if `oncemq profile use` selected it
	Brokers   []string `json:"brokers"`             // the bootstrap brokers
	Protocol  string   `json:"protocol,omitempty"`  // its security.protocol
	Mechanism string   `json:"mechanism,omitempty"` // its SASL mechanism
	User      string   `json:"user,omitempty"`
	Path      string   `json:"path"`            // the profile's file
	Error     string   `json:"error,omitempty"` // why the profile is invalid
}

// listProfiles prints the profiles without their secrets.
func listProfiles(env cmdutil.Env, store profile.Store, asJSON bool) error {
	names, err := store.Names()
	if err != nil {
		return err
	}
	var list []profileSummary
	t := cmdutil.NewTable("PROFILE", "CURRENT", "BROKERS", "PROTOCOL", "MECHANISM", "USER")
	for _, name := range names {
		p := profileSummary{Profile: name, Current: name == store.Current(), Brokers: append([]string{}, store.Brokers(name)...), Path: store.Path(name)}
		if config, err := cmdutil.ReadProfile(name); err != nil {
			p.Error = err.Error()
			env.Reporter().Printf("warning: %v", err)
		} else {
			p.Protocol, p.User = string(config.Security.Protocol()), config.Security.User
			if config.Security.SASL != nil {
				p.Mechanism = config.Security.SASL.Name()
			}
		}
		list = append(list, p)
		t.Add(name, map[bool]string{true: "yes", false: "-"}[p.Current], cmp.Or(strings.Join(p.Brokers, ","), "-"),
			cmp.Or(p.Protocol, "?"), cmp.Or(p.Mechanism, "-"), cmp.Or(p.User, "-"))
	}
	switch {
	case asJSON:
		return cmdutil.PrintJSON(env.Out, list...)
	case len(list) == 0:
		env.Reporter().Printf("no profiles; save one with `oncemq profile create NAME -b HOST:PORT`")
		return nil
	}
	return t.Print(env.Out)
}

func profileUseCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "use NAME",
		Short: "Select the profile for commands that name none",
		Example: `  oncemq profile use prod
  oncemq profile use --none`,
		ValidArgsFunction: cmdutil.FirstArgOnly(cmdutil.CompleteProfiles),
	}
	none := cmd.Flags().Bool("none", false, "use no profile")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if *none {
			return cmdutil.NoArguments(cmd, args)
		}
		return cmdutil.ExactlyOne("profile name")(cmd, args)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		result := "no profile is current"
		if *none {
			err = cmdutil.ProfileStore().ClearCurrent()
		} else {
			result, err = "the current profile is "+args[0], cmdutil.ProfileStore().Use(args[0])
		}
		if err != nil {
			return cmdutil.Failed(err)
		}
		if name := os.Getenv(config.ProfileEnv); name != "" {
			cmdutil.PrintWarnings(cmd, []string{config.ProfileEnv + "=" + name + " takes precedence"})
		}
		return cmdutil.Failed(escape.Linef(os.Stdout, "%s", result))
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
		Args:              cmdutil.ExactlyOne("profile name"),
		ValidArgsFunction: cmdutil.FirstArgOnly(cmdutil.CompleteProfiles),
	}
	cmdutil.YesFlag(cmd, &yes)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return cmdutil.Failed(deleteProfile(cmd.Context(), cmdutil.EnvOf(cmd), cmdutil.ProfileStore(), args[0], yes))
	}
	return cmd
}

// deleteProfile deletes a profile, after a confirmation unless yes is set.
func deleteProfile(ctx context.Context, env cmdutil.Env, store profile.Store, name string, yes bool) error {
	_, err := store.Read(name)
	if err == nil && !yes {
		err = env.Confirm(ctx, "Delete profile "+name+", which may have the only copy of its password?")
	}
	if err == nil {
		err = store.Delete(name)
	}
	if err != nil {
		return err
	}
	return escape.Linef(env.Out, "deleted profile %s", name)
}
