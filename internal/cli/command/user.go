package command

import (
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/cli/profile"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/scram"
)

func userCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "user",
		Short: "Create, list and delete users, and change passwords",
		Long: `Manage the users that log in with a password, by SCRAM or PLAIN.

While ACLs are enforced, a new user may do nothing until ` + "`oncemq acl allow`" + ` grants it access.`,
		Args: rejectUnknownCommand,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(userCreateCommand(), userListCommand(), userPasswordCommand(), userDeleteCommand())
	return cmd
}

// parseUser returns the name of a user, which may be written as its principal.
func parseUser(text string) (string, error) {
	name := strings.TrimPrefix(text, "User:")
	return name, security.CheckUserName(name)
}

func completeUsers(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	return fetchNames(cmd, args, cli.UserNames), cobra.ShellCompDirectiveNoFileComp
}

func userCreateCommand() *cobra.Command {
	o := cli.CreateUserOptions{PasswordOptions: cli.PasswordOptions{Entropy: rand.Reader}}
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a user with a password",
		Long: `Create a user. The password comes from a prompt, from stdin, from --password-file or from
--generate. The cluster gets only a salted hash of it.

--save-profile saves a profile in which the new user connects to the same brokers. Its file is a
client properties file for kcat, librdkafka and OnceMQ's Go producer. It does not get your client
certificate: if the listener requires one, add ssl.certificate.location and ssl.key.location.

` + clientHelp,
		Example: `  oncemq user create app --password-file app.pw
  oncemq user create billing --generate --save-profile billing`,
		Args:              exactlyOne("user"),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	flags := cmd.Flags()
	brokers, file := clientFlags(cmd)
	readPassword := passwordFlag(cmd, true)
	generate := flags.Bool("generate", false, "generate a random password; requires --save-profile")
	profileName := flags.String("save-profile", "", "save the user's connection as the profile `NAME`")
	mechanism := flags.String("mechanism", "", "store the password only for `MECHANISM`: SCRAM-SHA-512 or SCRAM-SHA-256 (default: both)")
	completeWord(cmd, "mechanism", clientsecurity.SCRAMSHA512, clientsecurity.SCRAMSHA256)
	flags.BoolVar(&o.IfNotExists, "if-not-exists", false, "succeed and change nothing if the user exists")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.User, err = parseUser(args[0]); err != nil {
			return err
		}
		o.Mechanisms = slices.DeleteFunc(slices.Clone(scram.Mechanisms[:]), func(m scram.Mechanism) bool {
			return *mechanism != "" && !strings.EqualFold(*mechanism, m.String())
		})
		switch {
		case len(o.Mechanisms) == 0:
			return fmt.Errorf("--mechanism: invalid value %q: must be SCRAM-SHA-512 or SCRAM-SHA-256; PLAIN works with either", *mechanism)
		case flags.Changed("save-profile"):
			o.SaveProfile = func() (string, func() error, error) { return saveUserProfile(*profileName, *file, o) }
			err = errors.Join(profile.CheckName(*profileName), exclusiveFlags(cmd, "generate", "password-file"))
		case *generate:
			err = errors.New("--generate requires --save-profile, which keeps the password")
		}
		if err != nil {
			return err
		}
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		if *generate {
			o.Password = secret.New(rand.Text())
		} else if o.Password, err = readPassword(o.User); err != nil {
			return err
		}
		return failed(cli.CreateUser(cmd.Context(), environment(), o))
	}
	return cmd
}

// saveUserProfile saves a profile for a new user. It trusts the brokers as the caller's connection
// does, but has neither the caller's login nor its client certificate.
func saveUserProfile(name string, caller cli.ClientConfig, o cli.CreateUserOptions) (path string, undo func() error, err error) {
	p, useTLS := caller.ConnectionProperties(), caller.Security.Protocol().UsesTLS()
	maps.DeleteFunc(p, func(name, _ string) bool {
		return !useTLS || !clientsecurity.IsTLS(name) || strings.HasPrefix(name, "ssl.key") || strings.HasPrefix(name, "ssl.certificate.")
	})
	p["bootstrap.servers"], p["security.protocol"] = strings.Join(o.Brokers.Addresses, ","), string(clientsecurity.ProtocolWith(useTLS, true))
	p["sasl.username"], p["sasl.password"], p["sasl.mechanism"] = o.User, o.Password.Reveal(), slices.Max(o.Mechanisms).String()
	// The port is known to offer the caller's mechanism.
	if own := caller.Security; own != nil && own.User != "" && len(o.Mechanisms) > 1 {
		p["sasl.mechanism"] = own.SASL.Name()
	}
	store := profileStore()
	if err = makePathsAbsolute(p); err == nil {
		err = store.Write(name, p, false)
	}
	return store.Path(name), func() error { return store.Delete(name) }, err
}

func userListCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the users",
		Long:    "List the users that have a password, and their SCRAM mechanisms.\n\n" + clientHelp,
		Example: `  oncemq user list`,
		Args:    noArguments,
	}
	brokers := brokersFlag(cmd)
	jsonFlag(cmd, &asJSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		list, err := brokers()
		if err != nil {
			return err
		}
		return failed(cli.ListUsers(cmd.Context(), environment(), list, asJSON))
	}
	return cmd
}

func userPasswordCommand() *cobra.Command {
	o := cli.PasswordOptions{Entropy: rand.Reader}
	cmd := &cobra.Command{
		Use:   "password NAME",
		Short: "Change a user's password",
		Long: `Change a user's password. Open connections stay open until they re-authenticate, and new
ones need the new password. To end a user's connections, delete the user.

` + clientHelp,
		Example:           `  oncemq user password app --password-file new.pw`,
		Args:              exactlyOne("user"),
		ValidArgsFunction: firstArgOnly(completeUsers),
	}
	brokers := brokersFlag(cmd)
	readPassword := passwordFlag(cmd, true)
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.User, err = parseUser(args[0]); err != nil {
			return err
		}
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		if o.Password, err = readPassword(o.User); err != nil {
			return err
		}
		return failed(cli.ChangePassword(cmd.Context(), environment(), o))
	}
	return cmd
}

func userDeleteCommand() *cobra.Command {
	var o cli.DeleteUsersOptions
	cmd := &cobra.Command{
		Use:   "delete NAME...",
		Short: "Delete users",
		Long: `Delete users and close their connections. Their ACLs and quotas remain. On a terminal the
command asks for confirmation; deleting the user that it logs in as always needs one.

` + clientHelp,
		Example:           `  oncemq user delete app`,
		ValidArgsFunction: completeUsers,
	}
	brokers := brokersFlag(cmd)
	cmd.Flags().BoolVar(&o.IfExists, "if-exists", false, "succeed if a user does not exist")
	yesFlag(cmd, &o.Yes)
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if len(args) == 0 {
			return fmt.Errorf("expected one or more users: %s (see --help)", cmd.UseLine())
		}
		for _, text := range args {
			name, err := parseUser(text)
			if err != nil {
				return err
			}
			if !slices.Contains(o.Names, name) {
				o.Names = append(o.Names, name)
			}
		}
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		return failed(cli.DeleteUsers(cmd.Context(), environment(), o))
	}
	return cmd
}
