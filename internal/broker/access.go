package broker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/security/scram"
)

// FirstAdmin is the super user that a cluster gets if it never had a user. The zero value is none.
type FirstAdmin struct {
	Name     string
	Password secret.Value
}

// Check returns an error if the name or the password is missing or invalid.
func (a FirstAdmin) Check() error {
	switch {
	case a.Name == "" && a.Password.IsEmpty():
		return nil
	case a.Name == "" || a.Password.IsEmpty():
		return errors.New("bootstrap-user and bootstrap-password-file must be given together")
	}
	if err := security.CheckUserName(a.Name); err != nil {
		return fmt.Errorf("invalid bootstrap-user: %w", err)
	}
	return nil
}

// create returns once the node's metadata has or had a user. All nodes may call it at once: the
// first command wins, and the others change nothing.
func (a FirstAdmin) create(ctx context.Context, env node.Env, n *node.Node) error {
	if a.Name == "" {
		return nil
	}
	if password := a.Password.Reveal(); strings.TrimSpace(password) != password {
		env.Logger.Warn("the bootstrap password begins or ends with white space, which is part of it", "user", a.Name)
	}

	for n.Topics().Users() == nil {
		command, err := a.command(env.Random)
		if err == nil {
			err = n.Execute(ctx, command)
		}
		if err != nil && !errors.Is(err, controller.ErrOutcomeUnknown) {
			return fmt.Errorf("create the bootstrap user: %w", err)
		}
		if user := n.Topics().Users().ByName(a.Name); user != nil && user.ID == command.User.NewID {
			env.Logger.Info("created the first admin", "user", a.Name, "acl_mode", n.Topics().ACLMode())
		}
	}
	if n.Topics().FirstAdmin() != security.User(a.Name) {
		env.Logger.Warn("bootstrap-user is ignored because the cluster has had other users", "user", a.Name)
	}
	return nil
}

func (a FirstAdmin) command(random io.Reader) (*metadata.CreateFirstAdmin, error) {
	user, err := metadata.NewAlterUser(a.Name, random)
	if err != nil {
		return nil, err
	}
	for _, m := range scram.Mechanisms {
		salt := make([]byte, scram.SaltBytes)
		if _, err := io.ReadFull(random, salt); err != nil {
			return nil, fmt.Errorf("generate a salt: %w", err)
		}
		user.Set = append(user.Set, scram.FromPassword(m, a.Password, salt))
	}
	return &metadata.CreateFirstAdmin{User: *user}, nil
}

func superUsers(v settings.Values) (principals []security.Principal) {
	for _, p := range settings.SplitSuperUsers(v.SuperUsers) {
		principals = append(principals, security.Principal(p))
	}
	return principals
}

// openAuditLog returns the function that records events until the broker has stopped. It is nil
// without Config.AuditLog.
func (b *Broker) openAuditLog() (func(audit.Event), error) {
	if b.cfg.AuditLog == "" {
		return nil, nil
	}
	log, err := audit.Open(b.cfg.AuditLog, b.cfg.Logger, time.Now)
	if err != nil {
		return nil, fmt.Errorf("audit log: %w", err)
	}
	b.cleanups = append(b.cleanups, log.Close)
	b.metrics.Add(
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "oncemq_audit_events_total", Help: "Events for the audit log, including dropped ones.",
		}, func() float64 { recorded, _ := log.Counts(); return float64(recorded) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "oncemq_audit_events_dropped_total", Help: "Audit events that were dropped because the file was too slow or not writable.",
		}, func() float64 { _, dropped := log.Counts(); return float64(dropped) }))
	return log.Record, nil
}
