package adminapi

import "github.com/twmb/franz-go/pkg/kmsg"

// DescribeDenials returns the denials and failed logins that one node remembers. The node explains
// them by its current ACLs, which it does not confirm, so it also responds without a majority.
const DescribeDenials Operation[DenialsArguments, Denials] = "describe_denials"

// DenialsArguments are the arguments of DescribeDenials.
type DenialsArguments struct {
	Principal string `json:"principal,omitempty"` // empty: all
	// Probes includes the denials with Attempt.Probe. Principal implies it, because a script may
	// depend on a request that is optional for the console.
	Probes bool `json:"probes,omitempty"`
}

// Denials is the result of DescribeDenials.
type Denials struct {
	Node    int32    `json:"node"`
	Denials []Denial `json:"denials"`
	// Truncated means that the node has dropped recent denials to stay within its limits.
	Truncated bool `json:"truncated"`
	// Up and Down are as in Stats.
	Up   []int32 `json:"up"`
	Down []int32 `json:"down"`
}

// DenialReason says why a client is denied.
type DenialReason string

// The reasons. The first four follow the current ACLs.
const (
	ReasonDenyACL       DenialReason = "deny_acl"
	ReasonNoAllowACL    DenialReason = "no_allow_acl"
	ReasonSuperUserOnly DenialReason = "super_user_only"
	ReasonAllowedNow    DenialReason = "allowed_now"
	ReasonProducerID    DenialReason = "producer_id"
	ReasonLoginFailed   DenialReason = "login_failed"
)

// Attempt is what a client tried. Its repetitions are one Denial.
type Attempt struct {
	// Principal is empty for a failed login under a name that neither a user nor an ACL has.
	Principal string `json:"principal"`
	Address   string `json:"address"`  // the client's IP address
	Listener  string `json:"listener"` // the listener's name, or "http"
	Action    string `json:"action"`   // the API, or the mechanism of a login
	// Operation is the ACL operation that was needed. It is absent if no ACL can allow the attempt.
	Operation kmsg.ACLOperation `json:"operation,omitempty"`
	// Type is the type of the resource, such as "TOPIC". It is absent if the ACLs were not asked.
	Type kmsg.ACLResourceType `json:"resource_type,omitempty"`
	Name string               `json:"name"` // the resource's name, or a producer ID
	// Inexact is true if the name or the principal was too long or not UTF-8, and is shown changed.
	Inexact bool `json:"inexact"`
	// AuditOnly is true if the attempt was allowed, because the ACL mode was audit.
	AuditOnly bool `json:"audit_only"`
	// Probe is true for a kind of request that the console and the commands send on their own.
	Probe bool `json:"probe"`
}

// Denial is an attempt that was denied, or a login that failed, with its repetitions.
type Denial struct {
	Attempt
	Count int64 `json:"count"`    // the number of attempts
	First int64 `json:"first_ms"` // the time of the first attempt, in Unix milliseconds
	Last  int64 `json:"last_ms"`  // the time of the last attempt
	// Reason is "deny_acl", "no_allow_acl", "super_user_only" or "allowed_now" by the current ACLs,
	// or else "producer_id" or "login_failed".
	Reason DenialReason `json:"reason"`
	// Explanation is the reason in words.
	Explanation string `json:"explanation"`
	// DenyACLs holds the first five ACLs that deny the attempt.
	DenyACLs []ACL `json:"deny_acls,omitempty"`
	// NeedsAllow is true if no ACL allows the attempt, whether or not one denies it.
	NeedsAllow bool `json:"needs_allow"`
	// AlsoDenied has, for a denied DESCRIBE, those of READ and WRITE that a further ACL denies on the
	// resource.
	AlsoDenied []kmsg.ACLOperation `json:"also_denied,omitempty"`
}
