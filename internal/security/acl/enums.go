package acl

import "strconv"

// ResourceType is the kind of a Resource.
type ResourceType int8

// The resource types. ACLs for delegation tokens can be stored, so that those of a Kafka cluster
// can be copied, but no request depends on them. For UserType, see Set.Predecessors.
const (
	AnyType ResourceType = 1 + iota // in a Filter only
	TopicType
	GroupType
	ClusterType
	TransactionalIDType
	DelegationTokenType
	UserType
	resourceTypes
)

// PatternType says how an ACL's resource name matches.
type PatternType int8

// The pattern types.
const (
	AnyPattern PatternType = 1 + iota // in a Filter only
	Match                             // in a Filter only: the ACLs that apply to the named resource
	Literal
	Prefixed
)

// Permission says whether an ACL allows or denies.
type Permission int8

// The permissions.
const (
	AnyPermission Permission = 1 + iota // in a Filter only
	Deny
	Allow
)

// Operation is what a client does to a resource. No ACL allows the zero Operation.
type Operation int8

// The operations.
const (
	AnyOperation Operation = 1 + iota // in a Filter only
	All
	Read
	Write
	Create
	Delete
	Alter
	Describe
	ClusterAction
	DescribeConfigs
	AlterConfigs
	IdempotentWrite
	CreateTokens
	DescribeTokens
	TwoPhaseCommit
	operations
)

// Operations is a set with one bit for each Operation, as in Kafka's responses (KIP-430).
type Operations uint16

// Has reports whether the set contains op.
func (o Operations) Has(op Operation) bool { return o&op.bit() != 0 }

func (o Operation) bit() Operations { return 1 << uint8(o) }

// everyOperation is what All stands for.
const everyOperation Operations = 1<<operations - 1<<Read

// Operations returns the operations that Kafka defines for topics, groups or the cluster.
func (t ResourceType) Operations() Operations {
	const common = 1<<Describe | 1<<DescribeConfigs | 1<<AlterConfigs
	switch t {
	case TopicType:
		return common | 1<<Read | 1<<Write | 1<<Create | 1<<Delete | 1<<Alter
	case GroupType:
		return common | 1<<Read | 1<<Delete
	case ClusterType:
		return common | 1<<Create | 1<<Alter | 1<<ClusterAction | 1<<IdempotentWrite
	default:
		return 0
	}
}

// String returns the name that Kafka's logs use.
func (t ResourceType) String() string {
	return nameOf(int8(t), "Any", "Topic", "Group", "Cluster", "TransactionalId", "DelegationToken", "User")
}

// String returns Kafka's name.
func (p PatternType) String() string { return nameOf(int8(p), "ANY", "MATCH", "LITERAL", "PREFIXED") }

// String returns Kafka's name.
func (p Permission) String() string { return nameOf(int8(p), "ANY", "DENY", "ALLOW") }

// String returns Kafka's name.
func (o Operation) String() string {
	return nameOf(int8(o), "ANY", "ALL", "READ", "WRITE", "CREATE", "DELETE", "ALTER", "DESCRIBE", "CLUSTER_ACTION",
		"DESCRIBE_CONFIGS", "ALTER_CONFIGS", "IDEMPOTENT_WRITE", "CREATE_TOKENS", "DESCRIBE_TOKENS", "TWO_PHASE_COMMIT")
}

// nameOf returns the name of a value, given those from 1 on, or else its number.
func nameOf(value int8, names ...string) string {
	if value < 1 || int(value) > len(names) {
		return strconv.Itoa(int(value))
	}
	return names[value-1]
}
