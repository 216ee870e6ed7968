package access

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security"
)

const (
	userPrefix = "User:"
	wildcard   = "*"
	// clusterName is the name of the cluster resource in Kafka's protocol.
	clusterName = "kafka-cluster"
)

// covers reports whether an ACL for r applies to everything in other.
func covers(r, other adminapi.ACLResource) bool {
	if r.Pattern == kmsg.ACLResourcePatternTypePrefixed {
		return r.Type == other.Type && strings.HasPrefix(other.Name, r.Name)
	}
	return r == other || r.Type == other.Type && r.Name == wildcard
}

// operationsOn returns the operations that requests need on a type of resource.
func operationsOn(resource kmsg.ACLResourceType) []string {
	common := []string{"DESCRIBE", "DESCRIBE_CONFIGS", "ALTER_CONFIGS", "ALL"}
	switch resource {
	case kmsg.ACLResourceTypeTopic:
		return append([]string{"READ", "WRITE", "CREATE", "DELETE", "ALTER"}, common...)
	case kmsg.ACLResourceTypeGroup:
		return append([]string{"READ", "DELETE"}, common...)
	case kmsg.ACLResourceTypeTransactionalId:
		return []string{"WRITE", "DESCRIBE", "ALL"}
	case kmsg.ACLResourceTypeUser:
		return []string{"CREATE_TOKENS", "ALL"}
	}
	return append([]string{"CREATE", "ALTER", "IDEMPOTENT_WRITE", "CLUSTER_ACTION"}, common...)
}

// aclOperations returns the values of --operation.
func aclOperations() []string {
	return slices.Compact(slices.Sorted(slices.Values(append(operationsOn(kmsg.ACLResourceTypeTopic), operationsOn(kmsg.ACLResourceTypeCluster)...))))
}

// aclFlags are the arguments and flags with which the acl commands describe ACLs.
type aclFlags struct {
	principals, predecessors, hosts, operations  []string
	topics, topicPrefixes, groups, groupPrefixes []string
	ids, idPrefixes                              []string // transactional IDs
	cluster, produce, consume                    bool
	permission                                   string // allow, deny or empty
}

// aclSelection is valid aclFlags. An empty part of it matches every ACL.
type aclSelection struct {
	principals, hosts []string
	resources         []adminapi.ACLResource
	operations        []kmsg.ACLOperation
	produce, consume  bool
	permission        kmsg.ACLPermissionType
}

// parse validates the flags. Its errors are usage errors.
func (f aclFlags) parse() (s aclSelection, err error) {
	s.produce, s.consume = f.produce, f.consume
	if s.principals, err = parsePrincipals(f.principals); err != nil {
		return s, err
	}
	predecessors, err := parsePrincipals(f.predecessors)
	if err != nil {
		return s, fmt.Errorf("--successor-of: %w", err)
	}
	for _, name := range predecessors {
		s.resources = append(s.resources, adminapi.ACLResource{Type: kmsg.ACLResourceTypeUser, Pattern: kmsg.ACLResourcePatternTypeLiteral, Name: name})
	}
	for _, host := range f.hosts {
		_, notRange := netip.ParsePrefix(host)
		if _, err := netip.ParseAddr(host); err != nil && notRange != nil && host != wildcard { // a name would never match
			return s, fmt.Errorf("--host: invalid value %q: must be an IP address, a CIDR range, or '*' for all", host)
		}
		s.hosts = append(s.hosts, host)
	}
	for _, text := range f.operations {
		operation, err := kmsg.ParseACLOperation(text)
		if err != nil || !slices.Contains(aclOperations(), operation.String()) {
			return s, fmt.Errorf("--operation: invalid value %q: must be one of %s", text, strings.Join(aclOperations(), ", "))
		}
		s.operations = append(s.operations, operation)
	}
	if f.permission != "" {
		s.permission, _ = kmsg.ParseACLPermissionType(f.permission)
		if s.permission != kmsg.ACLPermissionTypeAllow && s.permission != kmsg.ACLPermissionTypeDeny {
			return s, fmt.Errorf("--permission: invalid value %q: must be allow or deny", f.permission)
		}
	}
	if f.cluster {
		s.resources = append(s.resources, adminapi.ACLResource{Type: kmsg.ACLResourceTypeCluster, Pattern: kmsg.ACLResourcePatternTypeLiteral, Name: clusterName})
	}
	return s, cmp.Or(s.addResources(kmsg.ACLResourceTypeTopic, f.topics, f.topicPrefixes), s.addResources(kmsg.ACLResourceTypeGroup, f.groups, f.groupPrefixes),
		s.addResources(kmsg.ACLResourceTypeTransactionalId, f.ids, f.idPrefixes))
}

// parsePrincipals takes a name without a colon for User:NAME.
func parsePrincipals(names []string) (principals []string, err error) {
	for _, principal := range names {
		if !strings.Contains(principal, ":") {
			principal = userPrefix + principal
		}

		kind, name, _ := strings.Cut(principal, ":")
		known := kind+":" == userPrefix || kind+":" == security.GroupPrefix && name != wildcard
		if !known || name == "" || name != strings.TrimSpace(name) {
			return nil, fmt.Errorf("invalid principal %q: must be User:NAME, Group:NAME, or 'User:*' for everyone", principal)
		}
		principals = append(principals, principal)
	}
	return principals, nil
}

func (s *aclSelection) addResources(resource kmsg.ACLResourceType, names, prefixes []string) error {
	flag := adminclient.ResourceFlag(resource)
	for _, name := range names {
		if name == "" {
			return fmt.Errorf("%s is empty; '*' stands for all", flag)
		}
		s.resources = append(s.resources, adminapi.ACLResource{Type: resource, Pattern: kmsg.ACLResourcePatternTypeLiteral, Name: name})
	}
	for _, prefix := range prefixes {
		if prefix == "" {
			return fmt.Errorf("%s-prefix is empty; %[1]s '*' stands for all", flag)
		}
		s.resources = append(s.resources, adminapi.ACLResource{Type: resource, Pattern: kmsg.ACLResourcePatternTypePrefixed, Name: prefix})
	}
	return nil
}

// operationsFor returns the selected operations on a type of resource. To allow, --produce and
// --consume stand for the same as in kafka-acls, plus the DESCRIBE_CONFIGS with which OnceMQ's
// producers size their batches. To deny, they leave out DESCRIBE, which the other one needs too.
func (s aclSelection) operationsFor(resource kmsg.ACLResourceType, permission kmsg.ACLPermissionType) []kmsg.ACLOperation {
	operations := slices.Clone(s.operations)
	add := func(selected bool, more ...kmsg.ACLOperation) {
		if selected {
			operations = append(operations, more...)
		}
	}
	topic, allow := resource == kmsg.ACLResourceTypeTopic, permission == kmsg.ACLPermissionTypeAllow
	writes := s.produce && (topic || resource == kmsg.ACLResourceTypeTransactionalId)
	add(writes, kmsg.ACLOperationWrite)
	add(s.produce && topic && allow, kmsg.ACLOperationCreate, kmsg.ACLOperationDescribeConfigs)
	add((writes || s.consume && topic) && allow, kmsg.ACLOperationDescribe)
	add(s.consume && (topic || resource == kmsg.ACLResourceTypeGroup), kmsg.ACLOperationRead)
	add(resource == kmsg.ACLResourceTypeUser && s.has(resource), kmsg.ACLOperationCreateTokens)
	return operations
}

func (s aclSelection) selectsOperations() bool {
	return s.produce || s.consume || len(s.operations) > 0
}

// namesOnlySuccessors reports whether all resources come from --successor-of. Such ACLs need no
// operation, and apply in every ACL mode.
func (s aclSelection) namesOnlySuccessors() bool {
	return !slices.ContainsFunc(s.resources, func(r adminapi.ACLResource) bool { return r.Type != kmsg.ACLResourceTypeUser })
}

func (s aclSelection) has(resource kmsg.ACLResourceType) bool {
	return slices.ContainsFunc(s.resources, func(r adminapi.ACLResource) bool { return r.Type == resource })
}

// checkNew rejects a selection that is incomplete, or would create an ACL without an effect. Its
// errors are usage errors.
func (s aclSelection) checkNew() error {
	switch {
	case len(s.resources) == 0:
		return errors.New("a resource is required: --topic, --topic-prefix, --group, --group-prefix, --transactional-id, --transactional-id-prefix, --cluster or --successor-of")
	case !s.selectsOperations() && !s.namesOnlySuccessors():
		return errors.New("--produce, --consume or --operation is required")
	case s.produce && !s.has(kmsg.ACLResourceTypeTopic) && !s.has(kmsg.ACLResourceTypeTransactionalId):
		return errors.New("--produce requires --topic or --topic-prefix, or a transactional ID")
	}
	for _, r := range s.resources {
		flag := adminclient.ResourceFlag(r.Type)
		if r.Type == kmsg.ACLResourceTypeUser { // the subject of a certificate may contain '*'
			if strings.HasSuffix(r.Name, wildcard) || slices.Contains(s.principals, userPrefix+wildcard) {
				return errors.New("--successor-of needs the full names of both users, without a wildcard")
			}
		} else if strings.Contains(r.Name, wildcard) && (r.Name != wildcard || r.Pattern == kmsg.ACLResourcePatternTypePrefixed) {
			return fmt.Errorf("%q is not a pattern: use %s-prefix PREFIX without '*', or %[2]s '*' for all", r.Name, flag)
		}
		operations := s.operationsFor(r.Type, s.permission)
		if len(operations) == 0 {
			return fmt.Errorf("no operation applies to %v: add --operation, or leave %s out", r, flag)
		}
		for _, operation := range operations {
			if valid := operationsOn(r.Type); !slices.Contains(valid, operation.String()) {
				return fmt.Errorf("--operation: %v does not apply to %v: must be one of %s", operation, r, strings.Join(valid, ", "))
			}
		}
	}
	return nil
}

// bindings returns the ACLs of a selection that has passed checkNew, sorted.
func (s aclSelection) bindings() (all []adminapi.ACL) {
	hosts := s.hosts
	if len(hosts) == 0 {
		hosts = []string{wildcard}
	}
	for _, principal := range s.principals {
		for _, r := range s.resources {
			for _, operation := range s.operationsFor(r.Type, s.permission) {
				for _, host := range hosts {
					all = append(all, adminapi.ACL{Principal: principal, Permission: s.permission, Operation: operation, ACLResource: r, Host: host})
				}
			}
		}
	}
	slices.SortFunc(all, adminapi.ACL.Compare)
	return slices.Compact(all)
}

// checkNarrow rejects a selection with neither a principal nor a resource, as a usage error.
func (s aclSelection) checkNarrow() error {
	if len(s.principals) == 0 && len(s.resources) == 0 {
		return errors.New("a principal or a resource is required (see --help)")
	}
	return nil
}

// matches reports whether the selection has an ACL. With wider it also has the ACLs whose wildcard,
// prefix or operation ALL covers what is selected.
func (s aclSelection) matches(a adminapi.ACL, wider bool) bool {
	sameHost := func(host string) bool {
		ours, err := netip.ParseAddr(host)
		theirs, _ := netip.ParseAddr(a.Host)
		return host == a.Host || err == nil && ours == theirs || wider && a.Host == wildcard
	}
	covered := func(r adminapi.ACLResource) bool { return covers(a.ACLResource, r) }
	return (s.permission == 0 || s.permission == a.Permission) &&
		(len(s.principals) == 0 || slices.Contains(s.principals, a.Principal) || wider && a.Principal == userPrefix+wildcard) &&
		(len(s.hosts) == 0 || slices.ContainsFunc(s.hosts, sameHost)) &&
		(len(s.resources) == 0 || slices.Contains(s.resources, a.ACLResource) || wider && slices.ContainsFunc(s.resources, covered)) &&
		(!s.selectsOperations() || slices.Contains(s.operationsFor(a.Type, a.Permission), a.Operation) || wider && a.Operation == kmsg.ACLOperationAll)
}
