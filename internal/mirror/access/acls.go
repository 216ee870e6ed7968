package access

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
)

const allUsers = "User:*"

// CheckACL returns an error if OnceMQ cannot take an ACL.
func CheckACL(a adminapi.ACL) error { return convert(a).Check() }

func convert(a adminapi.ACL) acl.ACL {
	return acl.ACL{
		Resource:   acl.Resource{Type: acl.ResourceType(a.Type), Name: a.Name},
		Pattern:    acl.PatternType(a.Pattern),
		Principal:  security.Principal(a.Principal),
		Host:       a.Host,
		Operation:  acl.Operation(a.Operation),
		Permission: acl.Permission(a.Permission),
	}
}

// aclChanges are ACLs to create and to delete.
type aclChanges struct{ create, delete []adminapi.ACL }

// aclPlan is what the copier has to do.
type aclPlan struct {
	// narrowing takes access away, and widening gives it. They are applied in this order, so that no
	// client ever has more access than both before and after.
	narrowing, widening aclChanges
	// lockout is a narrowing change that is not made. Nothing may be widened without it.
	lockout error
	// extra are the ACLs that only the destination has, and that stay.
	extra []adminapi.ACL
	notes []note
}

// describe names the ACLs to create and to delete. It returns "" if there are none.
func (p aclPlan) describe() string {
	var parts []string
	if missing := slices.Concat(p.narrowing.create, p.widening.create); len(missing) > 0 {
		parts = append(parts, fmt.Sprintf("the source's ACL %q%s is not copied yet", missing[0], andOthers(len(missing), "ACL")))
	}
	if revoked := slices.Concat(p.narrowing.delete, p.widening.delete); len(revoked) > 0 {
		parts = append(parts, fmt.Sprintf("the ACL %q%s is revoked on the source, but not deleted yet", revoked[0], andOthers(len(revoked), "ACL")))
	}
	return strings.Join(parts, "; ")
}

// planACLs compares both clusters' ACLs, and updates seen. self is the copier's principal on the
// destination, or "" if it needs no ACLs.
func planACLs(source, destination []adminapi.ACL, seen map[adminapi.ACL]bool, self string) (p aclPlan) {
	wanted := setOf(source)
	present := setOf(destination)

	// An ACL that both clusters have lost is the destination's own if it is created there again.
	maps.DeleteFunc(seen, func(a adminapi.ACL, _ bool) bool { return !wanted[a] && !present[a] })

	for _, a := range source {
		seen[a] = true
		switch err := CheckACL(a); {
		case present[a]:
		case err != nil:
			p.notes = append(p.notes, note{noteRejected, fmt.Sprintf("%v: %v", a, err)})
		case a.Principal == self:
			p.notes = append(p.notes, note{noteOwn, a.String()})
		case a.Permission == kmsg.ACLPermissionTypeAllow:
			p.widening.create = append(p.widening.create, a)
		case isCutOver(a):
			p.notes = append(p.notes, note{noteCutOver, a.String()})
		case self != "" && mayApplyToCopier(a):
			p.lockout = fmt.Errorf("the source's ACL %q could lock the copier out: create it on the destination yourself", a)
		default:
			p.narrowing.create = append(p.narrowing.create, a)
		}
	}

	hasOwn := slices.ContainsFunc(destination, func(a adminapi.ACL) bool { return a.Principal == self })
	for _, a := range destination {
		switch {
		case wanted[a], a.Principal == self:
		case !seen[a], len(source) == 0:
			p.extra = append(p.extra, a)
			p.notes = append(p.notes, note{noteExtra, a.String()})
		case a.Permission == kmsg.ACLPermissionTypeDeny:
			p.widening.delete = append(p.widening.delete, a)
		case self != "" && !hasOwn && mayApplyToCopier(a):
			p.lockout = fmt.Errorf("the source has revoked the ACL %q, which the copier may need: give %s its own ACLs on the destination", a, self)
		default:
			p.narrowing.delete = append(p.narrowing.delete, a)
		}
	}
	return p
}

// isCutOver reports whether an ACL keeps all producers out of topics, as an operator does on the
// source before a promotion. A copy would keep them out of the promoted topics too.
func isCutOver(a adminapi.ACL) bool {
	return a.Permission == kmsg.ACLPermissionTypeDeny && a.Principal == allUsers && a.Host == "*" &&
		a.Operation == kmsg.ACLOperationWrite && a.Type == kmsg.ACLResourceTypeTopic
}

// mayApplyToCopier reports whether an ACL is for all users, on a type of resource that the copier
// uses.
func mayApplyToCopier(a adminapi.ACL) bool {
	used := []kmsg.ACLResourceType{kmsg.ACLResourceTypeCluster, kmsg.ACLResourceTypeTopic, kmsg.ACLResourceTypeGroup}
	return a.Principal == allUsers && slices.Contains(used, a.Type)
}

func setOf(acls []adminapi.ACL) map[adminapi.ACL]bool {
	set := make(map[adminapi.ACL]bool, len(acls))
	for _, a := range acls {
		set[a] = true
	}
	return set
}

func (c *Comparer) applyPlan(ctx context.Context, p aclPlan) error {
	if err := c.applyACLs(ctx, p.narrowing); err != nil {
		return err
	}
	if p.lockout != nil {
		return p.lockout
	}
	return c.applyACLs(ctx, p.widening)
}

func (c *Comparer) applyACLs(ctx context.Context, changes aclChanges) error {
	for page := range slices.Chunk(changes.create, changesMax) {
		if err := c.changeACLs(ctx, adminclient.CreateACLs, page, "copied ACL"); err != nil {
			return fmt.Errorf("create ACLs on the destination: %w", err)
		}
	}
	for page := range slices.Chunk(changes.delete, changesMax) {
		if err := c.changeACLs(ctx, adminclient.DeleteACLs, page, "deleted ACL that the source has revoked"); err != nil {
			return fmt.Errorf("delete ACLs on the destination: %w", err)
		}
	}
	return nil
}

// changeACLs changes the destination with one request, and logs each ACL with the message done.
func (c *Comparer) changeACLs(ctx context.Context, change adminclient.ACLChange, acls []adminapi.ACL, done string) error {
	ctx, cancel := context.WithTimeout(ctx, c.destination.Timeouts.Request)
	defer cancel()

	results, err := change(ctx, c.destination.Kafka, acls)
	for i, failure := range results {
		if failure != nil {
			return fmt.Errorf("%v: %w", acls[i], failure)
		}
		c.log.Info(done, "acl", acls[i].String())
	}
	return err
}
