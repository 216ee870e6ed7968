package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/httpserver"
	"github.com/oncemq/oncemq/internal/security/acl"
)

// ErrNoSuperUser means that a node would enforce ACLs which nobody could create.
var ErrNoSuperUser = errors.New("enforcing ACLs would lock out every client, because the cluster has no super user; " +
	"name one with --set super.users=User:NAME or, in a cluster without users, with --bootstrap-user; " +
	"or set --initial-acl-mode off to let every client with a login do everything")

// LoginRule says whether a node's clients log in.
type LoginRule int

// The rules.
const (
	NoLogins LoginRule = iota
	// OptionalLogins means that whoever reaches a port with a login also reaches a Kafka listener without.
	OptionalLogins
	RequiredLogins
)

// LoginRule returns the rule that follows from the Kafka listeners and HTTPAuth.
func (c Config) LoginRule() LoginRule {
	switch anonymous, login := c.reaches(); {
	case login == httpserver.Nowhere:
		return NoLogins
	case login <= anonymous:
		return OptionalLogins
	}
	return RequiredLogins
}

// reaches returns from where clients reach a Kafka listener without a login, and a port with one.
func (c Config) reaches() (anonymous, login httpserver.Reach) {
	if c.HTTPAuth && c.HTTP != "" {
		login = reachOf(c.HTTP)
	}
	for _, l := range c.kafkaListeners() {
		if l.isAnonymous() {
			anonymous = max(anonymous, reachOf(l.Listen))
		} else {
			login = max(login, reachOf(l.Listen))
		}
	}
	return anonymous, login
}

func reachOf(addresses string) httpserver.Reach {
	if slices.ContainsFunc(SplitList(addresses), IsPublic) {
		return httpserver.Anywhere
	}
	return httpserver.Loopback
}

// passwordsOnly reports whether every login is that of a local user.
func (c Config) passwordsOnly() bool {
	return !slices.ContainsFunc(c.Listeners, func(l ListenerConfig) bool {
		return l.takesTokens() || l.TLS.ClientCA != "" && len(l.SASL) == 0
	})
}

// initialACLMode returns the mode for a cluster that has none, or "" to leave it so.
func (cfg *CoreConfig) initialACLMode(view *metadata.View) acl.Mode {
	hadNoLogins := cfg.PasswordsOnly && view.Users() == nil

	switch {
	case cfg.InitialACLMode != "":
		return cfg.InitialACLMode
	case cfg.Node.Settings.Authorizer:
		return acl.Enforce
	case cfg.LoginRule != NoLogins && view.Version() < metadata.Version6 && !hadNoLogins:
		// Below that version, clients may have been logging in without ACLs all along. Every node
		// starts before its cluster is finalized, so such a cluster reaches the version with a mode.
		return acl.Audit
	case cfg.LoginRule == RequiredLogins:
		return acl.Enforce
	}
	return ""
}

// setInitialACLMode gives a cluster its first mode. The mode belongs to the cluster, so a restart never
// undoes `oncemq acl mode`.
func setInitialACLMode(ctx context.Context, n *node.Node, mode acl.Mode, log *slog.Logger) error {
	for mode != "" && !n.Topics().HasACLMode() {
		err := n.Execute(ctx, &metadata.SetACLMode{Mode: mode, Initial: true})
		if err != nil && !errors.Is(err, controller.ErrOutcomeUnknown) {
			return fmt.Errorf("set the ACL mode to %s: %w", mode, err)
		}
		if err == nil {
			log.Info("the cluster has its first ACL mode", "mode", n.Topics().ACLMode())
		}
	}
	return nil
}

// prepareAccess gives the cluster its first ACL mode, creates the first admin, and warns if clients are
// meant to be restricted but are not.
func (cfg *CoreConfig) prepareAccess(ctx context.Context, env node.Env, n *node.Node) error {
	v, view := cfg.Node.Settings, n.Topics()
	mode := cfg.initialACLMode(view)

	hasSuperUser := len(superUsers(v)) > 0 || view.FirstAdmin() != "" || cfg.FirstAdmin.Name != "" && view.Users() == nil
	if mode == acl.Enforce && !view.HasACLMode() && !hasSuperUser {
		return ErrNoSuperUser
	}

	// The mode comes first, because it depends on whether the cluster has had users. Another node, or this
	// one after a crash, would take the first admin for such a user.
	if err := setInitialACLMode(ctx, n, mode, env.Logger); err != nil {
		return err
	}
	if err := cfg.FirstAdmin.create(ctx, env, n); err != nil {
		return err
	}

	restricts := v.Authorizer || v.SuperUsers != "" || cfg.FirstAdmin.Name != "" || cfg.LoginRule != NoLogins
	if mode := n.Topics().ACLMode(); mode != acl.Enforce && restricts {
		env.Logger.Warn("ACLs are not enforced, so every client may do everything; see `oncemq acl mode`", "mode", mode)
	}
	return nil
}
