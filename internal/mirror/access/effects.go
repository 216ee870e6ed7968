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
// topic or group, on a transactional ID, or on the cluster.
//
// A user that may alter the destination's cluster counts as its operator, not as an application.
//
// None of this excuses an ACL or a quota that the source may have revoked.

// accessOperations show records or change something. The others only describe.
var accessOperations = []acl.Operation{acl.Read, acl.Write, acl.Create, acl.Delete, acl.Alter, acl.AlterConfigs}

// effects decides which unequal rights an application would notice. It is pure.
type effects struct {
	source      sourceRights
	destination destinationRights

	compared  map[kmsg.ACLResourceType][]string // the names of the resources, sorted
	onSource  *acl.Set
	operators map[string]bool
	// addresses has, by principal, one address of each host to which the source binds an allow.
	addresses map[string][]netip.Addr
	// open has the compared resources that clients of the source may use without an ACL.
	open map[acl.Resource]bool
	// cutOver has the topics of the cut-over's denials on the source.
	cutOver map[adminapi.ACLResource]bool
	// doubted has the extra ACLs and quotas that the source may have revoked, by their String.
	doubted map[string]bool
}

func newEffects(s Subject, source sourceRights, destination destinationRights) *effects {
	e := &effects{
		source:      source,
		destination: destination,
		compared: map[kmsg.ACLResourceType][]string{
			kmsg.ACLResourceTypeTopic:           s.Topics,
			kmsg.ACLResourceTypeGroup:           s.Groups,
			kmsg.ACLResourceTypeCluster:         {acl.Cluster.Name},
			kmsg.ACLResourceTypeTransactionalId: transactionalIDs(slices.Concat(source.acls, destination.acls)),
		},
		addresses: make(map[string][]netip.Addr),
		onSource:  newSet(source.acls),
		operators: map[string]bool{destination.copier: true, destination.mode.Principal: true},
		open:      make(map[acl.Resource]bool),
		cutOver:   make(map[adminapi.ACLResource]bool),
	}
	for _, a := range source.acls {
		if isCutOver(a) {
			e.cutOver[a.ACLResource] = true
		}
		if first := hostRange(a).Addr(); first.IsValid() && a.Permission == kmsg.ACLPermissionTypeAllow && !slices.Contains(e.addresses[a.Principal], first) {
			e.addresses[a.Principal] = append(e.addresses[a.Principal], first)
		}
	}
	for _, a := range destination.acls {
		if allowsAlterOnCluster(a) && a.Principal != allUsers {
			e.operators[a.Principal] = true
		}
	}

	if source.allowsEveryone || !source.enforces() {
		e.findOpen()
	}
	return e
}

// transactionalIDs returns a sorted sample with one ID for each pattern in the ACLs. Transactional IDs
// are not copied, so only the ACLs tell which ones the applications use.
func transactionalIDs(acls []adminapi.ACL) (ids []string) {
	for _, a := range acls {
		if a.Type == kmsg.ACLResourceTypeTransactionalId {
			ids = append(ids, sampleName(a))
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// sampleName returns the name of a resource to which an ACL applies.
func sampleName(a adminapi.ACL) string {
	if a.Pattern == kmsg.ACLResourcePatternTypePrefixed {
		return a.Name + "\x00" // no literal ACL has this name
	}
	return a.Name
}

// findOpen follows Kafka, where any ACL closes the resources that it covers, even one for all names.
// The ACLs of a cut-over do not count, because the applications have worked before those were added.
func (e *effects) findOpen() {
	for kind, names := range e.compared {
		for _, name := range names {
			e.open[resource(kind, name)] = true
		}
	}
	if !e.source.enforces() {
		return
	}

	for _, a := range e.source.acls {
		if isCutOver(a) || e.cutOver[a.ACLResource] && e.mayServeCopier(a) {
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

// covered returns the names of the compared resources to which an ACL applies.
func (e *effects) covered(a adminapi.ACL) []string {
	names := e.compared[a.Type]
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

// ofMode finds a destination that would allow what the source denies. A move from Kafka may use the
// audit mode to find missing ACLs, so only a OnceMQ source counts.
func (e *effects) ofMode() []difference.Difference {
	mode := e.destination.mode.Mode
	if e.source.mode != acl.Enforce || mode == string(acl.Enforce) {
		return nil
	}
	return []difference.Difference{differs("the source enforces ACLs, but the destination's ACL mode is %s: run `oncemq acl mode enforce` there", mode)}
}

// ofCutOvers finds the denials that an earlier cut-over has left on the destination. They count even if
// the source has the same ones, because producers would then be denied on both clusters.
func (e *effects) ofCutOvers() (found []difference.Difference) {
	for _, a := range e.destination.acls {
		if !isCutOver(a) || len(found) == listedMax {
			continue
		}
		if topics := e.covered(a); len(topics) > 0 {
			found = append(found, differs("the destination denies all writes to topic %s%s, as after a cut-over: %s",
				escape.Name(topics[0]), andOthers(len(topics), "topic"), deletion(a)))
		}
	}
	return found
}

// ofExtraACLs returns the differences among the ACLs that only the destination has.
func (e *effects) ofExtraACLs(extra []adminapi.ACL) (found []difference.Difference) {
	for _, a := range extra {
		switch {
		case len(found) == listedMax || isCutOver(a):
		case e.doubted[a.String()] && !e.destination.isSuperUser(a.Principal) && a.Principal != e.destination.copier:
			found = append(found, differs("only the destination has the ACL %q, which the source may have revoked: "+
				"create it on the source too, or %s", a, deletion(a)))
		case e.changesRights(a):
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

	addresses := e.addressesToCompare(a)
	return slices.ContainsFunc(e.covered(a), func(name string) bool {
		r := resource(a.Type, name)
		var allowed acl.Operations
		for _, address := range addresses {
			allowed |= e.onSource.Allowed(acl.Client{Principal: security.Principal(a.Principal), Address: address}, r)
		}

		return slices.ContainsFunc(operations, func(op acl.Operation) bool {
			switch {
			case !concerns(a, op) || !hasOperation(r.Type, op):
				return false
			case denies:
				return a.Principal == allUsers || e.open[r] || allowed.Has(op)
			}
			return !e.open[r] && !allowed.Has(op)
		})
	})
}

// addressesToCompare returns the addresses for which the source's decision is compared with an ACL. An
// invalid address matches only the source's ACLs for all hosts.
func (e *effects) addressesToCompare(a adminapi.ACL) []netip.Addr {
	hosts := hostRange(a)
	if a.Permission == kmsg.ACLPermissionTypeAllow {
		if hosts.IsSingleIP() {
			return []netip.Addr{hosts.Addr()}
		}
		return []netip.Addr{{}}
	}

	// A denial matters if the source allows any of its hosts.
	addresses := []netip.Addr{hosts.Addr()}
	for _, address := range slices.Concat(e.addresses[a.Principal], e.addresses[allUsers]) {
		if a.Host == acl.Wildcard || hosts.Contains(address) {
			addresses = append(addresses, address)
		}
	}
	return addresses
}

// hostRange returns the addresses of an ACL's host. It is invalid for "*" and for a host name.
func hostRange(a adminapi.ACL) netip.Prefix {
	if address, err := netip.ParseAddr(a.Host); err == nil {
		return netip.PrefixFrom(address.Unmap(), address.Unmap().BitLen())
	}
	hosts, _ := netip.ParsePrefix(a.Host)
	return hosts.Masked()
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
		denied := slices.DeleteFunc(slices.Clone(e.compared[kind]), func(name string) bool {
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
// doubted ones, and the limits for a user whom the source's ACLs name. The others may protect the
// destination.
func (e *effects) ofExtraQuotas(extra []quotaKey) (found []difference.Difference) {
	for _, key := range extra {
		principal := security.UserPrefix + key.entity.User.Name
		isApplication := key.entity.User.Name != "" && e.onSource.Names(security.Principal(principal)) && !e.isOperator(principal)
		if (isApplication || e.doubted[key.String()]) && len(found) < listedMax {
			found = append(found, differs("only the destination has the quota %v: set it on the source too, or delete it with `oncemq quota delete`", key))
		}
	}
	return found
}

func resource(kind kmsg.ACLResourceType, name string) acl.Resource {
	return acl.Resource{Type: acl.ResourceType(kind), Name: name}
}

func hasOperation(kind acl.ResourceType, op acl.Operation) bool {
	if kind == acl.TransactionalIDType { // which Operations does not cover
		return op == acl.Write || op == acl.Describe
	}
	return kind.Operations().Has(op)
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

// allowsAlterOnCluster reports whether an ACL lets its user change the ACLs.
func allowsAlterOnCluster(a adminapi.ACL) bool {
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
