// Package audit records logins, denials and administrative changes.
package audit

import (
	"net/netip"

	"github.com/oncemq/oncemq/internal/security"
)

// Kind classifies an Event.
type Kind string

// The kinds of events.
const (
	Login  Kind = "login"  // an attempt to authenticate
	Denial Kind = "denial" // an operation that the ACLs do not allow
	Change Kind = "change" // a request that changes topics, configs, groups, nodes or security, or a backup
)

// Event is one line of the audit log. It must contain no secret.
type Event struct {
	Kind      Kind               `json:"event"`
	Principal security.Principal `json:"principal,omitempty"` // empty if a login failed before naming one
	Address   netip.Addr         `json:"address"`
	Listener  string             `json:"listener"`
	// Action is the API, or the mechanism of a login.
	Action string `json:"action"`
	// Operation is the ACL operation of a denial.
	Operation string `json:"operation,omitempty"`
	// Resource is TYPE:NAME, such as Topic:payments.
	Resource string `json:"resource,omitempty"`
	// Detail says what a change does, if Action and Resource do not.
	Detail string `json:"detail,omitempty"`
	// Result is OK, or else says why the action failed.
	Result string `json:"result"`
}

// OK is the Result of an action that succeeded.
const OK = "ok"
