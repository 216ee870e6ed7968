package request

import (
	"context"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security/acl"
)

// The broker writes a share group's dead letters on behalf of the clients that have asked for them.
// A check at the time of that request is not enough, because the group may begin to read a topic
// later. So the metadata notes the client with the setting, as its owner, and each write needs the
// owner's rights.
//
// Each of the two settings has its own owner. With one for both, a user could name its own topic, and
// get the records as soon as an admin turns on copies.
//
// A setting has no owner if its client needed no ACLs, or if it was stored below cluster version 5.
// A mirror's copier never becomes an owner: it carries the source's notes over.

// LetterSettings are the group settings that can have an owner.
var LetterSettings = [...]string{settings.DeadLetterTopicSetting, settings.DeadLetterCopySetting}

// letterAction stands for the write of dead letters where a denial names its API.
const letterAction = "DeadLetter"

// OwnerNoteName returns the name under which a group's settings have the owner of one of them.
func OwnerNoteName(setting string) string { return adminapi.OwnerConfig(setting) }

// Owner returns the owner of one of a group's stored settings, if that has one.
func Owner(stored metadata.Settings, setting string) (_ acl.Client, owned bool) {
	return acl.ParseOwnerNote(stored[setting], stored[OwnerNoteName(setting)])
}

// AsOwner returns a guard with the rights that g's client would have as an owner. Those of its user
// groups are not among them, because the broker cannot tell later whether it is still a member.
func (g *Guard) AsOwner() *Guard {
	owner := *g
	s := g.access.Session
	owner.access.Session = &Session{Listener: s.Listener, Principal: s.Principal, Address: s.Address, Revoked: s.Revoked}
	return &owner
}

// MayOwn reports whether g's client may become an owner. One whose user group is denied a topic may not,
// because AsOwner would lack that denial, and its share group may read any topic later.
func (g *Guard) MayOwn() bool { return g.Unrestricted() || !g.View.ACLs().DeniesGroups(g.Client()) }

// OwnerGuard returns a guard for the owner of one of a group's stored settings, if that has an owner.
func (e *Env) OwnerGuard(ctx context.Context, stored metadata.Settings, setting string) (_ Guard, owned bool) {
	owner, owned := Owner(stored, setting)
	if !owned {
		return Guard{}, false
	}

	session := &Session{Listener: new(Listener), Principal: owner.Principal}
	session.Address = owner.Address
	return e.Guard(ctx, Access{Session: session, Action: letterAction}), true
}

// AuthorizeDeadLetters returns an error, for the operator, unless a share group with these stored
// settings may write dead letters for the records of a topic. A denial is recorded like a request's.
func (e *Env) AuthorizeDeadLetters(ctx context.Context, stored metadata.Settings, source string) error {
	target := stored[settings.DeadLetterTopicSetting]
	needs := []need{
		{op: acl.Read, resource: acl.Topic(source)},
		{op: acl.Write, resource: acl.Topic(target)},
	}

	for _, setting := range LetterSettings {
		owner, owned := e.OwnerGuard(ctx, stored, setting)
		for _, n := range needs {
			switch {
			case !owned || owner.decide(n):
			case owner.Unconfirmed:
				return ErrUnconfirmed
			default:
				// Either remedy releases the records, and the owner may have redirected them to itself.
				return fmt.Errorf("%w: %s, who has set the group's %s, lacks %s on topic %s: "+
					"first check that the readers of topic %s may see the records of topic %s; "+
					"if so, allow that or set the config again as a super user, and otherwise name another dead-letter topic",
					ErrDenied, loglimit.Text(string(owner.Client().Principal)), setting, n.op, n.resource.Name, target, source)
			}
		}
	}
	return nil
}
