package adminapi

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
}
