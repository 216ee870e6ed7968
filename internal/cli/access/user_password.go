package access

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/cli/clientconfig"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/profile"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/security/scram"
)

// passwordOptions is the command line of `user password`, and part of that of `user create`.
type passwordOptions struct {
	user     string
	password secret.Value
	json     bool
}

func userPasswordCommand() *cobra.Command {
	var o passwordOptions
	cmd := &cobra.Command{
		Use:   "password NAME",
		Short: "Change a user's password",
		Long: `Change a user's password. Open connections stay open until they re-authenticate, and new
ones need the new password. To end a user's connections, delete the user.

` + cmdutil.ClientHelp,
		Example:           `  oncemq user password app --password-file new.pw`,
		Args:              cmdutil.ExactlyOne("user"),
		ValidArgsFunction: cmdutil.FirstArgOnly(completeUsers),
	}
	client := cmdutil.ClientFlags(cmd)
	readPassword := cmdutil.PasswordFlag(cmd, true)
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.user, err = parseUser(args[0]); err != nil {
			return err
		}
		if _, err := client.Load(); err != nil {
			return err
		}
		if o.password, err = readPassword(o.user); err != nil {
			return err
		}
		return client.Run(o.change)
	}
	return cmd
}

// change sets the password of an existing user, for all of its mechanisms.
func (o passwordOptions) change(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	existing, err := fetchUsers(ctx, c, o.user)
	if err != nil {
		return err
	}
	if len(existing) == 0 {
		return fmt.Errorf("user %s does not exist (see `oncemq user list`)", escape.Name(o.user))
	}
	var failed adminclient.Failures
	failed.AddChange(o.set(ctx, c, mechanismsOf(existing[0])), "the password", "changed")
	if failed.Err() != nil {
		return failed.Err()
	}
	if c.LoggedInAs(o.user) {
		env.Reporter().Printf("this connection logs in as %s: put the new password in its profile or properties file", escape.Name(o.user))
	}
	if o.json {
		return cmdutil.PrintJSON(env.Out, existing[0])
	}
	return escape.Linef(env.Out, "changed the password of user %s", escape.Name(o.user))
}

// set stores a credential for each mechanism. The password itself is not sent.
func (o passwordOptions) set(ctx context.Context, c *cmdutil.Connection, mechanisms []scram.Mechanism) error {
	var req kmsg.AlterUserSCRAMCredentialsRequest
	for _, m := range mechanisms {
		salt := make([]byte, scram.SaltBytes)
		if _, err := io.ReadFull(rand.Reader, salt); err != nil {
			return err
		}
		req.Upsertions = append(req.Upsertions, kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
			Name: o.user, Mechanism: int8(m), Iterations: scram.DefaultIterations, Salt: salt,
			SaltedPassword: m.SaltPassword(o.password, salt, scram.DefaultIterations),
		})
	}
	return alterUser(ctx, c, req)
}

// createUserOptions is the command line of `user create`.
type createUserOptions struct {
	passwordOptions
	mechanisms  []scram.Mechanism
	ifNotExists bool
	profile     string // name of the profile to save; empty for none
	// brokers and config are the caller's connection, from which that profile is derived.
	brokers cmdutil.Brokers
	config  clientconfig.File
}

func userCreateCommand() *cobra.Command {
	var o createUserOptions
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a user with a password",
		Long: `Create a user. The password comes from a prompt, from stdin, from --password-file or from
--generate. The cluster gets only a salted hash of it.

--save-profile saves a profile in which the new user connects to the same brokers. Its file is a
client properties file for kcat, librdkafka and OnceMQ's Go producer. It does not get your client
certificate: if the listener requires one, add ssl.certificate.location and ssl.key.location.

` + cmdutil.ClientHelp,
		Example: `  oncemq user create app --password-file app.pw
  oncemq user create billing --generate --save-profile billing`,
		Args:              cmdutil.ExactlyOne("user"),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	flags := cmd.Flags()
	client := cmdutil.ClientFlags(cmd)
	readPassword := cmdutil.PasswordFlag(cmd, true)
	generate := flags.Bool("generate", false, "generate a random password; requires --save-profile")
	flags.StringVar(&o.profile, "save-profile", "", "save the user's connection as the profile `NAME`")
	mechanism := flags.String("mechanism", "", "store the password only for `MECHANISM`: SCRAM-SHA-512 or SCRAM-SHA-256 (default: both)")
	cmdutil.CompleteWord(cmd, "mechanism", clientsecurity.SCRAMSHA512, clientsecurity.SCRAMSHA256)
	flags.BoolVar(&o.ifNotExists, "if-not-exists", false, "succeed and change nothing if the user exists")
	cmdutil.JSONFlag(cmd, &o.json, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.user, err = parseUser(args[0]); err != nil {
			return err
		}
		o.mechanisms = slices.DeleteFunc(slices.Clone(scram.Mechanisms[:]), func(m scram.Mechanism) bool {
			return *mechanism != "" && !strings.EqualFold(*mechanism, m.String())
		})
		switch {
		case len(o.mechanisms) == 0:
			return fmt.Errorf("--mechanism: invalid value %q: must be SCRAM-SHA-512 or SCRAM-SHA-256; PLAIN works with either", *mechanism)
		case flags.Changed("save-profile"):
			err = errors.Join(profile.CheckName(o.profile), cmdutil.ExclusiveFlags(cmd, "generate", "password-file"))
		case *generate:
			err = errors.New("--generate requires --save-profile, which keeps the password")
		}
		if err != nil {
			return err
		}
		if o.brokers, err = client.Load(); err != nil {
			return err
		}
		o.config = client.Config
		if *generate {
			o.password = secret.New(rand.Text())
		} else if o.password, err = readPassword(o.user); err != nil {
			return err
		}
		return client.Run(o.run)
	}
	return cmd
}

// createdUser is the output of `user create`.
type createdUser struct {
	adminclient.User
	Created bool   `json:"created"`                // false if the user already existed
	Profile string `json:"profile_path,omitempty"` // the file that --save-profile wrote
}

// run creates a user. Kafka's API cannot make that conditional, so the later of two concurrent
// calls sets the password.
func (o createUserOptions) run(ctx context.Context, env cmdutil.Env, c *cmdutil.Connection) error {
	var result createdUser
	name := escape.Name(o.user)
	text := "user " + name + " already exists"
	switch existing, err := fetchUsers(ctx, c, o.user); {
	case err != nil:
		return err
	case len(existing) > 0 && !o.ifNotExists:
		return fmt.Errorf("%s: change its password with `oncemq user password %s`", text, textfile.ShellWord(o.user))
	case len(existing) > 0:
		result.User = existing[0]
	default:
		if result.Profile, err = o.create(ctx, c); err != nil {
			return err
		}
		result.User, result.Created, text = newUser(o.user, o.mechanisms), true, "created user "+name
	}
	// A certificate is an identity: on a listener without SASL, its holder would act as the caller.
	if own := c.Brokers.Security; result.Profile != "" && own != nil && own.HasCertificate() {
		env.Reporter().Printf("warning: the new profile does not get your client certificate, which identifies you: "+
			"if the listener requires one, issue one for %s and add ssl.certificate.location and ssl.key.location to %s", name, result.Profile)
	}
	if o.json {
		return cmdutil.PrintJSON(env.Out, result)
	}
	if result.Profile != "" {
		text += "; its password is in the profile " + result.Profile
	}
	return escape.Linef(env.Out, "%s", text)
}

// create saves the profile before it creates the user, so that a generated password cannot be lost.
// It deletes the profile if the user was certainly not created.
func (o createUserOptions) create(ctx context.Context, c *cmdutil.Connection) (profilePath string, err error) {
	if o.profile != "" {
		if profilePath, err = o.saveProfile(); err != nil {
			return "", err
		}
	}
	var failed adminclient.Failures
	err = o.set(ctx, c, o.mechanisms)
	failed.AddChange(err, "user "+escape.Name(o.user), "created")
	if err != nil && !adminclient.OutcomeUnknown(err) && o.profile != "" {
		failed.AddError(cmdutil.ProfileStore().Delete(o.profile))
	}
	return profilePath, failed.Err()
}

// saveProfile saves a profile for a new user. It trusts the brokers as the caller's connection
// does, but has neither the caller's login nor its client certificate.
func (o createUserOptions) saveProfile() (path string, err error) {
	p, useTLS := o.config.ConnectionProperties(), o.config.Security.Protocol().UsesTLS()
	maps.DeleteFunc(p, func(name, _ string) bool {
		return !useTLS || !clientsecurity.IsTLS(name) || strings.HasPrefix(name, "ssl.key") || strings.HasPrefix(name, "ssl.certificate.")
	})
	p["bootstrap.servers"], p["security.protocol"] = strings.Join(o.brokers.Addresses, ","), string(clientsecurity.ProtocolWith(useTLS, true))
	p["sasl.username"], p["sasl.password"], p["sasl.mechanism"] = o.user, o.password.Reveal(), slices.Max(o.mechanisms).String()
	// The port is known to offer the caller's mechanism.
	if own := o.config.Security; own != nil && own.User != "" && len(o.mechanisms) > 1 {
		p["sasl.mechanism"] = own.SASL.Name()
	}
	store := cmdutil.ProfileStore()
	if err = cmdutil.MakePathsAbsolute(p); err == nil {
		err = store.Write(o.profile, p, false)
	}
	return store.Path(o.profile), err
}
