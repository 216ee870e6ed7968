package admin

import (
	"context"
	"errors"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

var errTooManyGroups = errors.New(sharedlimit.GroupConfigs.Message())

// admitNewGroups rejects the changes that give a group its first configs although the caller may have
// no more such groups. The caller must call done when it has executed the others.
func (l *alterations) admitNewGroups(ctx context.Context, h *Handler, c *request.Call) (done func()) {
	var adding []*alteration
	for i := range l.list {
		a := &l.list[i]
		if a.code == errcode.None && a.target.group != "" && len(a.change.Set) > 0 && h.Node.Topics().GroupSettings(a.target.group) == nil {
			adding = append(adding, a)
		}
	}
	if len(adding) == 0 {
		return func() {}
	}

	// The view is read second, so that it has the groups of a request that no longer counts as in flight.
	inFlight := int(h.addingGroups.Add(int64(len(adding)))) - len(adding)
	guard := c.Guard(ctx)
	groups := guard.View.ConfiguredGroups()
	admitted := roomForGroups(&guard, groups, inFlight, len(adding))
	h.addingGroups.Add(int64(admitted - len(adding)))

	for _, a := range adding[admitted:] {
		a.reject(errcode.InvalidConfig, errTooManyGroups)
	}
	if admitted < len(adding) {
		h.limitLog.WriteUnowned(h.Log, h.Now(), sharedlimit.GroupConfigs, string(c.Session.Principal), func(yield func(string, int) bool) {
			for _, group := range groups {
				if !yield(group, 1) {
					return
				}
			}
		})
	}
	return func() { h.addingGroups.Add(int64(-admitted)) }
}

// roomForGroups returns how many of the wanted groups the guard's client may configure. The groups
// in flight may be its own.
//
// While ACLs are enforced, super users and small holders may exceed metadata.ConfiguredGroupsMax. The
// metadata does not say who has configured a group, so a principal holds those whose configs it may
// change.
func roomForGroups(guard *request.Guard, configured []string, inFlight, wanted int) int {
	used := len(configured) + inFlight
	regular := min(wanted, max(metadata.ConfiguredGroupsMax-used, 0))
	withExtra := min(wanted, max(guard.View.GroupCapacity()-used, 0))
	switch {
	case regular == withExtra || guard.View.ACLMode() != acl.Enforce:
		return regular
	case guard.SuperUser():
		return withExtra
	}

	held := inFlight
	for _, group := range configured {
		if guard.Allows(acl.AlterConfigs, acl.Group(group)) {
			held++
		}
	}
	return max(regular, min(withExtra, metadata.ConfiguredGroupsMax/sharedlimit.SmallDivisor-held))
}
