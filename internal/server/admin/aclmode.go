package admin

import (
	"context"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/request"
)

// aclModes handles package adminapi's operations on the ACL mode, for one call.
type aclModes struct{ c *request.Call }

func (m aclModes) describe(ctx context.Context, _ struct{}) (adminapi.ACLMode, error) {
	err := m.c.Env.Node.Refresh(ctx)
	return m.current(ctx), err
}

func (m aclModes) set(ctx context.Context, a adminapi.ACLModeArguments) (adminapi.ACLMode, error) {
	command := &metadata.SetACLMode{Mode: acl.Mode(a.Mode)}
	if err := command.Mode.Check(); err != nil {
		return adminapi.ACLMode{}, err
	}
	if g := m.c.Guard(ctx); !slices.Contains(m.c.Env.Config.SuperUsers, m.c.Session.Principal) {
		command.Caller = new(g.Client())
	}
	if err := m.c.Env.Node.Execute(ctx, command); err != nil {
		return adminapi.ACLMode{}, err
	}
	m.c.Env.Log.Info("ACL mode set", "mode", a.Mode, "principal", m.c.Session.Principal)
	return m.current(ctx), nil
}

func (m aclModes) current(ctx context.Context) adminapi.ACLMode {
	g := m.c.Guard(ctx)
	return adminapi.ACLMode{Mode: string(g.View.ACLMode()), ACLs: g.View.ACLs().Len(), Principal: string(m.c.Session.Principal), SuperUser: g.SuperUser()}
}
