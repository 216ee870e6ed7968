package main

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// ownPrefix starts the names of the resources on which callers get rights.
const ownPrefix = "own-"

// callerPrefix starts the user names of all callers but the super user.
const callerPrefix = "caller."

// right is an operation on the cluster, or on the resources of one type with ownPrefix.
type right struct {
	resource  kmsg.ACLResourceType
	operation kmsg.ACLOperation
}

func onTopic(op kmsg.ACLOperation) right   { return right{kmsg.ACLResourceTypeTopic, op} }
func onGroup(op kmsg.ACLOperation) right   { return right{kmsg.ACLResourceTypeGroup, op} }
func onCluster(op kmsg.ACLOperation) right { return right{kmsg.ACLResourceTypeCluster, op} }

func onTransaction(op kmsg.ACLOperation) right {
	return right{kmsg.ACLResourceTypeTransactionalId, op}
}

func onAll(op kmsg.ACLOperation) []right {
	return []right{onTopic(op), onGroup(op), onCluster(op), onTransaction(op)}
}

func (r right) String() string {
	return strings.ToLower(r.resource.String()) + ":" + r.operation.String()
}

// acl returns the ACL that allows or denies the right to a user.
func (r right) acl(user string, permission kmsg.ACLPermissionType) kmsg.CreateACLsRequestCreation {
	acl := kmsg.CreateACLsRequestCreation{
		ResourceType: r.resource, ResourceName: ownPrefix, ResourcePatternType: kmsg.ACLResourcePatternTypePrefixed,
		Principal: "User:" + user, Host: "*", Operation: r.operation, PermissionType: permission,
	}
	if r.resource == kmsg.ACLResourceTypeCluster {
		acl.ResourceName, acl.ResourcePatternType = "kafka-cluster", kmsg.ACLResourcePatternTypeLiteral
	}
	return acl
}

// caller is a user with certain rights, or a connection that has not logged in.
type caller struct {
	name            string
	allowed, denied []right
}

var (
	noLogin      = caller{name: "no login"}
	noRights     = caller{name: "no rights"}
	describeOnly = caller{name: "DESCRIBE", allowed: onAll(kmsg.ACLOperationDescribe)}
	superUser    = caller{name: adminUser}
)

// user returns the caller's user name.
func (c caller) user() string {
	if c.name == adminUser {
		return adminUser
	}
	return callerPrefix + strings.ToLower(strings.NewReplacer(" ", ".", ":", ".").Replace(c.name))
}

// privileged returns a caller with exactly the given rights, which shows that they suffice, and for
// each of them a caller with every right but that one, which shows that it is needed.
func privileged(rights []right) (callers []caller) {
	var names []string
	for _, r := range rights {
		names = append(names, r.String())
		callers = append(callers, caller{"all but " + r.String(), onAll(kmsg.ACLOperationAll), []right{r}})
	}
	if len(rights) == 0 {
		return nil
	}
	return slices.Insert(callers, 0, caller{name: strings.Join(names, " "), allowed: rights})
}
