package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/cli/profile"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// profileSummary is what may be shown of a profile.
type profileSummary struct {
	Profile   string   `json:"profile"`
	Current   bool     `json:"current"`
	Brokers   []string `json:"brokers"`
	Protocol  string   `json:"protocol,omitempty"`
	Mechanism string   `json:"mechanism,omitempty"`
	User      string   `json:"user,omitempty"`
	Path      string   `json:"path"`
	Error     string   `json:"error,omitempty"`
}

// ListProfiles prints the profiles without their secrets. load reads one as a command would.
func ListProfiles(env Env, store profile.Store, load func(name string) (ClientConfig, error), asJSON bool) error {
	names, err := store.Names()
	if err != nil {
		return err
	}
	var list []profileSummary
	t := newTable("PROFILE", "CURRENT", "BROKERS", "PROTOCOL", "MECHANISM", "USER")
	for _, name := range names {
		p := profileSummary{Profile: name, Current: name == store.Current(), Brokers: append([]string{}, store.Brokers(name)...), Path: store.Path(name)}
		if config, err := load(name); err != nil {
			p.Error = err.Error()
			env.reporter().printf("warning: %v", err)
		} else {
			p.Protocol, p.User = string(config.Security.Protocol()), config.Security.User
			if config.Security.SASL != nil {
				p.Mechanism = config.Security.SASL.Name()
			}
		}
		list = append(list, p)
		t.add(name, map[bool]string{true: "yes", false: "-"}[p.Current], cmp.Or(strings.Join(p.Brokers, ","), "-"),
			cmp.Or(p.Protocol, "?"), cmp.Or(p.Mechanism, "-"), cmp.Or(p.User, "-"))
	}
	switch {
	case asJSON:
		return PrintJSON(env.Out, list...)
	case len(list) == 0:
		env.reporter().printf("no profiles; save one with `oncemq profile create NAME -b HOST:PORT`")
		return nil
	}
	return t.print(env.Out)
}

// CreateProfileOptions configures CreateProfile.
type CreateProfileOptions struct {
	Name       string
	Properties map[string]string // with absolute paths
	// Check, if not nil, is the connection that Properties describe. It must work before they are saved.
	Check        *Brokers
	Replace, Use bool
}

// CreateProfile saves a profile.
func CreateProfile(ctx context.Context, env Env, store profile.Store, o CreateProfileOptions) error {
	if o.Check != nil {
		if err := awaitLogin(ctx, env, *o.Check); err != nil {
			if refused, ok := errors.AsType[*refusedError](err); ok {
				refused.hint = "this command sets TLS with --tls, --tls-ca, --tls-cert and --tls-key, and the login with --user, --password-file and --mechanism"
			}
			return fmt.Errorf("%w\nprofile %s was not saved", err, o.Name)
		}
	}
	if err := store.Write(o.Name, o.Properties, o.Replace); err != nil {
		return err
	}
	if !o.Use {
		return escape.Linef(env.Out, "saved profile %s in %s; select it with --profile %[1]s or `oncemq profile use %[1]s`", o.Name, store.Path(o.Name))
	}
	if err := store.Use(o.Name); err != nil {
		return err
	}
	return escape.Linef(env.Out, "saved profile %s in %s; it is now the current profile", o.Name, store.Path(o.Name))
}

// startupWait is how long awaitLogin waits for a cluster that is starting.
const startupWait = 30 * time.Second

// awaitLogin connects as any command would, but retries until a broker responds or refuses.
func awaitLogin(ctx context.Context, env Env, brokers Brokers) error {
	n, start := env.reporter(), env.Now()
	defer n.watch(env.Now, waiting("waiting for a broker"))()
	for {
		c, err := connectToNodes(ctx, brokers, n)
		if err == nil {
			c.close()
			return nil
		}
		if _, refused := errors.AsType[*clientsecurity.Error](err); refused || env.Now().Sub(start) > startupWait {
			return err
		}
		select {
		case <-ctx.Done():
			return ErrInterrupted
		case <-time.After(adminclient.RetryInterval):
		}
	}
}

// DeleteProfile deletes a profile, after a confirmation unless yes is set.
func DeleteProfile(ctx context.Context, env Env, store profile.Store, name string, yes bool) error {
	_, err := store.Read(name)
	if err == nil && !yes {
		err = env.confirm(ctx, "Delete profile "+name+", which may have the only copy of its password?")
	}
	if err == nil {
		err = store.Delete(name)
	}
	if err != nil {
		return err
	}
	return escape.Linef(env.Out, "deleted profile %s", name)
}
