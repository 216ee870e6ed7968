package access

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror/difference"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
)

// A healthy standby has ACLs of its own: for the copier, its operators and its monitoring. So what the
// copier cannot make equal is a difference only if an application would have other rights on a copied
// topic or group.
//
// A user that may alter the destination's cluster counts as its operator, not as an application. That
// does not hold on the way back to a cluster whose standby the source was. The source then got the ACLs
// of that cluster's operators, so it has dismissed those that it lacks.

// accessOperations show records or change something. The others only describe.
var accessOperations = []acl.Operation{acl.Read, acl.Write, acl.Create, acl.Delete, acl.Alter, acl.AlterConfigs}

// effects decides which unequal rights an application would notice. It is pure.
type effects struct {
	source      sourceRights
	destination destinationRights

	copied    map[kmsg.ACLResourceType][]string // sorted
	onSource  *acl.Set
	operators map[string]bool
	// open has the copied resources that clients of the source may use without an ACL.
	open map[acl.Resource]bool
	// cutOver has the topics of the cut-over's denials on the source.
	cutOver map[adminapi.ACLResource]bool
}

func newEffects(s Subject, source sourceRights, destination destinationRights) *effects {
	e := &effects{
		source:      source,
		destination: destination,
		copied:      map[kmsg.ACLResourceType][]string{kmsg.ACLResourceTypeTopic: s.Topics, kmsg.ACLResourceTypeGroup: s.Groups},
		onSource:    newSet(source.acls),
		operators:   map[string]bool{destination.copier: true, destination.mode.Principal: true},
		open:        make(map[acl.Resource]bool),
		cutOver:     make(map[adminapi.ACLResource]bool),
	}
	for _, a := range source.acls {
		if isCutOver(a) {
			e.cutOver[a.ACLResource] = true
		}
	}
	for _, a := range destination.acls {
		if grantsEverything(a) && a.Principal != allUsers && !source.tookOverFrom[s.Destination] {
			e.operators[a.Principal] = true
		}
	}

	if source.permissive {
		e.findOpen()
	}
	return e
}

// findOpen ignores the ACLs for all names, and those of a cut-over. The applications may have worked
// without ACLs before those were added.
func (e *effects) findOpen() {
	for kind, names := range e.copied {
		for _, name := range names {
			e.open[resource(kind, name)] = true
		}
	}

	for _, a := range e.source.acls {
		if coversAll(a) || isCutOver(a) || e.mayServeCopier(a) {
			continue
		}
		for _, name := range e.covered(a) {
			delete(e.open, resource(a.Type, name))
		}
	}
}

// mayServeCopier reports whether an ACL looks like one for the copier's user of the source, whose name
// is unknown. That user reads all topics, or those that a cut-over would otherwise close to it.
func (e *effects) mayServeCopier(a adminapi.ACL) bool {
	reads := a.Operation == kmsg.ACLOperationRead || a.Operation == kmsg.ACLOperationDescribeConfigs
	return reads && a.Type == kmsg.ACLResourceTypeTopic && (coversAll(a) || e.cutOver[a.ACLResource])
}

func (e *effects) isOperator(principal string) bool {
	return e.operators[principal] || e.destination.isSuperUser(principal)
}

// covered returns the names of the copied resources to which an ACL applies.
func (e *effects) covered(a adminapi.ACL) []string {
	names := e.copied[a.Type]
	if coversAll(a) {
		return names
	}

	first, _ := slices.BinarySearch(names, a.Name)
	end := first
	for end < len(names) && (names[end] == a.Name || a.Pattern == kmsg.ACLResourcePatternTypePrefixed && strings.HasPrefix(names[end], a.Name)) {
		end++
	}
	return names[first:end]
}

// ofExtraACLs returns the differences among the ACLs that only the destination has.
func (e *effects) ofExtraACLs(extra []adminapi.ACL) (found []difference.Difference) {
	// The denial of an earlier cut-over stays a mistake when the source gets the same one.
	for _, a := range e.destination.acls {
		if isCutOver(a) && coversAll(a) {
			found = append(found, differs("the destination denies all writes, as after a cut-over: %s", deletion(a)))
		}
	}

	for _, a := range extra {
		if len(found) < listedMax && !(isCutOver(a) && coversAll(a)) && e.changesRights(a) {
			found = append(found, differs("only the destination has the ACL %q: create it on the source too, or %s", a, deletion(a)))
		}
	}
	return found
}

// deletion returns the advice to delete an ACL of the destination.
func deletion(a adminapi.ACL) string {
	return "delete it with `" + cmp.Or(adminclient.DeleteACLCommand(a), "oncemq acl delete") + "`"
}

// changesRights reports whether an ACL allows an application more than the source does, or denies it
// something that the source allows.
func (e *effects) changesRights(a adminapi.ACL) bool {
	if e.isOperator(a.Principal) {
		return false
	}

	denies := a.Permission == kmsg.ACLPermissionTypeDeny
	operations := accessOperations
	if denies {
		operations = slices.Concat(operations, []acl.Operation{acl.Describe, acl.DescribeConfigs})
	}

	// A host that is no single address matches only the source's ACLs for all hosts.
	address, _ := netip.ParseAddr(a.Host)
	client := acl.Client{Principal: security.Principal(a.Principal), Address: address.Unmap()}
	if grantsEverything(a) {
		return !e.source.permissive && !e.onSource.Allowed(client, acl.Cluster).Has(acl.Alter)
	}

	return slices.ContainsFunc(e.covered(a), func(name string) bool {
		r := resource(a.Type, name)
		allowed := e.onSource.Allowed(client, r)

		return slices.ContainsFunc(operations, func(op acl.Operation) bool {
			switch {
			case !concerns(a, op) || !r.Type.Operations().Has(op):
				return false
			case denies:
				return a.Principal == allUsers || e.open[r] || allowed.Has(op)
			}
			return !e.open[r] && !allowed.Has(op)
		})
	})
}

// ofOpenResources finds the topics and groups that the source's applications use without an ACL. There
// is nothing to copy for those, and enforced ACLs deny what none allows.
func (e *effects) ofOpenResources() (found []difference.Difference) {
	if len(e.open) == 0 || e.destination.mode.Mode != string(acl.Enforce) {
		return nil
	}

	usable := make(map[acl.Resource]bool)
	for _, a := range e.destination.acls {
		if (allows(a, acl.Write) || allows(a, acl.Read)) && !e.isOperator(a.Principal) && !e.mayServeCopier(a) {
			for _, name := range e.covered(a) {
				usable[resource(a.Type, name)] = true
			}
		}
	}

	for _, kind := range []kmsg.ACLResourceType{kmsg.ACLResourceTypeTopic, kmsg.ACLResourceTypeGroup} {
		denied := slices.DeleteFunc(slices.Clone(e.copied[kind]), func(name string) bool {
			return !e.open[resource(kind, name)] || usable[resource(kind, name)]
		})
		if thing := strings.ToLower(kind.String()); len(denied) > 0 {
			found = append(found, differs("%s %s%s needs no ACL on the source, but the destination enforces ACLs and allows it to no application: "+
				"grant the rights there with `oncemq acl allow`", thing, escape.Name(denied[0]), andOthers(len(denied), thing)))
		}
	}
	return found
}

// ofExtraQuotas returns the differences among the quotas that only the destination has. Those are the
// limits for a user whom the source's ACLs name. The others may protect the destination.
func (e *effects) ofExtraQuotas(extra []quotaKey) (found []difference.Difference) {
	for _, key := range extra {
		principal := security.UserPrefix + key.entity.User.Name
		isApplication := key.entity.User.Name != "" && e.onSource.Names(security.Principal(principal)) && !e.isOperator(principal)
		if isApplication && len(found) < listedMax {
			found = append(found, differs("only the destination has the quota %v: set it on the source too, or delete it with `oncemq quota delete`", key))
		}
	}
	return found
}

func resource(kind kmsg.ACLResourceType, name string) acl.Resource {
	return acl.Resource{Type: acl.ResourceType(kind), Name: name}
}

func coversAll(a adminapi.ACL) bool {
	return a.Name == acl.Wildcard && a.Pattern == kmsg.ACLResourcePatternTypeLiteral
}

func concerns(a adminapi.ACL, op acl.Operation) bool {
	return a.Operation == kmsg.ACLOperationAll || acl.Operation(a.Operation) == op
}

func allows(a adminapi.ACL, op acl.Operation) bool {
	return a.Permission == kmsg.ACLPermissionTypeAllow && concerns(a, op)
}

// grantsEverything reports whether an ACL lets its user change the ACLs.
func grantsEverything(a adminapi.ACL) bool {
	return a.Type == kmsg.ACLResourceTypeCluster && allows(a, acl.Alter)
}

// newSet leaves out the ACLs that OnceMQ cannot take.
func newSet(acls []adminapi.ACL) (set *acl.Set) {
	for _, a := range acls {
		if CheckACL(a) == nil {
			set = set.With(convert(a))
		}
	}
	return set
}
