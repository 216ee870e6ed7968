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

// reservedGroups is the last part of metadata.ConfiguredGroupsMax. While ACLs are enforced, it is for
// super users and for principals that hold fewer groups than that. The metadata does not say who has
// configured a group, so a principal holds those whose configs it may change.
const reservedGroups = metadata.ConfiguredGroupsMax / sharedlimit.SmallDivisor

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
	admitted := min(len(adding), roomForGroups(&guard, groups, inFlight))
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

// roomForGroups returns how many more groups the guard's client may configure. The groups in flight
// may be its own.
func roomForGroups(guard *request.Guard, configured []string, inFlight int) int {
	free := max(metadata.ConfiguredGroupsMax-len(configured)-inFlight, 0)
	if guard.View.ACLMode() != acl.Enforce || guard.SuperUser() {
		return free
	}

	held := inFlight
	for _, group := range configured {
		if guard.Allows(acl.AlterConfigs, acl.Group(group)) {
			held++
		}
	}
	return max(free-reservedGroups, min(free, reservedGroups-held), 0)
}
