package adminapi

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/escape"
)

// The operations on the cluster's ACL mode. The ACLs themselves have Kafka's APIs.
const (
	DescribeACLMode Operation[struct{}, ACLMode] = "describe_acl_mode"
	// SetACLMode rejects enforce with POLICY_VIOLATION if the caller could not change the mode again.
	SetACLMode Operation[ACLModeArguments, ACLMode] = "set_acl_mode"
)

// ACLModeArguments are the arguments of SetACLMode.
type ACLModeArguments struct {
	Mode string `json:"mode"` // off, audit or enforce
}

// ACLMode is the state of the cluster's authorization.
type ACLMode struct {
	Mode      string `json:"mode"`       // "off", "audit" or "enforce"
	ACLs      int    `json:"acls"`       // the number of ACLs
	Principal string `json:"principal"`  // the caller
	SuperUser bool   `json:"super_user"` // true for a super user of the node that responded
	// SuperUsers holds the first admin, and the super.users of the node that responded.
	SuperUsers []string `json:"super_users,omitempty"`
}

// ACLResource is the topics, the consumer groups, the transactional IDs, the user or the cluster
// that an ACL covers.
type ACLResource struct {
	Type    kmsg.ACLResourceType        `json:"resource_type"` // for example "TOPIC"
	Pattern kmsg.ACLResourcePatternType `json:"pattern_type"`  // "LITERAL" or "PREFIXED"
	Name    string                      `json:"name"`          // the resource's name or prefix
}

// String describes the resource in words.
func (r ACLResource) String() string {
	kind := strings.ToLower(r.Type.String())
	if r.Type == kmsg.ACLResourceTypeTransactionalId {
		kind = "transactional ID"
	}
	switch {
	case r.Type == kmsg.ACLResourceTypeCluster:
		return "the cluster"
	case r.Pattern == kmsg.ACLResourcePatternTypePrefixed:
		return kind + "s with prefix " + escape.Name(r.Name)
	case r.Name == "*" && r.Pattern == kmsg.ACLResourcePatternTypeLiteral: // a request has no pattern
		return "all " + kind + "s"
	}
	return kind + " " + escape.Name(r.Name)
}

// ACL is one ACL.
type ACL struct {
	Principal  string                 `json:"principal"`  // for example "User:app"
	Permission kmsg.ACLPermissionType `json:"permission"` // "ALLOW" or "DENY"
	Operation  kmsg.ACLOperation      `json:"operation"`  // for example "WRITE"
	ACLResource
	Host string `json:"host"` // the client address, or "*" for all
}

// Compare orders ACLs by principal, and then by resource.
func (a ACL) Compare(b ACL) int {
	return cmp.Or(cmp.Compare(a.Principal, b.Principal), cmp.Compare(a.Type, b.Type), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Pattern, b.Pattern),
		cmp.Compare(a.Permission, b.Permission), cmp.Compare(a.Host, b.Host), cmp.Compare(a.Operation, b.Operation))
}

// String describes the ACL in words.
func (a ACL) String() string {
	text := fmt.Sprintf("%s %s %v on %v", strings.ToLower(a.Permission.String()), escape.Name(a.Principal), a.Operation, a.ACLResource)
	if a.Host != "*" {
		text += " from " + escape.Name(a.Host)
	}
	return text
}
