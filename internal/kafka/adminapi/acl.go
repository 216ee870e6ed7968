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
	Mode string `json:"mode"`
	ACLs int    `json:"acls"`
	// Principal is the caller's, and SuperUser its status on the node that responds.
	Principal string `json:"principal"`
	SuperUser bool   `json:"super_user"`
}
