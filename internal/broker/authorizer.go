package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
)

func superUsers(v settings.Values) (principals []security.Principal) {
	for _, p := range settings.SplitSuperUsers(v.SuperUsers) {
		principals = append(principals, security.Principal(p))
	}
	return principals
}

// applyAuthorizer applies authorizer.class.name, and warns of a cluster that is configured for ACLs
// but does not enforce them. The mode belongs to the cluster, so the setting only gives it its first
// value: a restart must not undo `oncemq acl mode`.
func applyAuthorizer(ctx context.Context, v settings.Values, n *node.Node, log *slog.Logger) error {
	for v.Authorizer && !n.Topics().HasACLMode() {
		if len(superUsers(v)) == 0 && n.Topics().FirstAdmin() == "" {
			return errors.New("authorizer.class.name would lock out every client: also set super.users or --bootstrap-user")
		}
		err := n.Execute(ctx, &metadata.SetACLMode{Mode: acl.Enforce, Initial: true})
		if err != nil && !errors.Is(err, controller.ErrOutcomeUnknown) {
			return fmt.Errorf("enforce ACLs for authorizer.class.name: %w", err)
		}
	}
	if mode := n.Topics().ACLMode(); mode != acl.Enforce && (v.Authorizer || v.SuperUsers != "") {
		log.Warn("ACLs are not enforced, so every client may do everything; see `oncemq acl mode`", "mode", mode)
	}
	return nil
}
