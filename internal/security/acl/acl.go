// Package acl decides what a client may do, with the semantics of Kafka's StandardAuthorizer. It is
// pure, and a Set is immutable.
//
// An ACL allows or denies one operation, or All, to a principal at a host on the resources that
// match a pattern. The rules are:
//
//  1. An operation needs a matching ACL that allows it, and none that denies it.
//  2. Allowing Read, Write, Delete or Alter also allows Describe, and allowing AlterConfigs also
//     allows DescribeConfigs. A denial implies nothing.
//  3. The literal name "*" matches every resource of its type, the principal "User:*" every client,
//     and the host "*" every address.
//  4. An ACL for a principal "Group:NAME" matches the clients in that user group. Kafka has no groups.
//
// Super users and the Mode are the caller's to apply. All numeric values are those of Kafka's
// protocol, and are stored in the cluster metadata.
package acl

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/security"
)

// Wildcard is the resource name or host that matches all others.
const Wildcard = "*"

// Everyone is the principal that matches all others.
const Everyone security.Principal = security.UserPrefix + Wildcard

// TextBytesMax limits each of an ACL's resource name, principal and host.
const TextBytesMax = 1024

// ErrInvalid means that an ACL or a filter is malformed.
var ErrInvalid = errors.New("invalid ACL")

// Resource is something that a client acts on.
type Resource struct {
	Type ResourceType `json:"type"`
	Name string       `json:"name"`
}

// Cluster is the only resource of ClusterType.
var Cluster = Resource{ClusterType, "kafka-cluster"}

// Topic returns the resource of a topic.
func Topic(name string) Resource { return Resource{TopicType, name} }

// Group returns the resource of a consumer group.
func Group(id string) Resource { return Resource{GroupType, id} }

// TransactionalID returns the resource of a transactional ID.
func TransactionalID(id string) Resource { return Resource{TransactionalIDType, id} }

// String returns TYPE:NAME, such as Topic:payments.
func (r Resource) String() string { return r.Type.String() + ":" + r.Name }

// Client is who asks for an operation.
type Client struct {
	Principal security.Principal `json:"principal"`
	// Address has no IPv4 mapping. If it is invalid, only the host "*" matches.
	Address netip.Addr `json:"address"`
	// Groups hold only while the client's token is valid, so they are never stored.
	Groups security.Groups `json:"-"`
}

// ACL is what Kafka calls an ACL binding.
type ACL struct {
	Resource
	Pattern   PatternType        `json:"pattern"`
	Principal security.Principal `json:"principal"`
	// Host is "*", an IP address or a CIDR range. As in Kafka, other text is valid and never matches.
	Host       string     `json:"host"`
	Operation  Operation  `json:"operation"`
	Permission Permission `json:"permission"`
}

// String describes the ACL for logs.
func (a ACL) String() string {
	return fmt.Sprintf("%s %s to %s from %s on %s %s", a.Permission, a.Operation, a.Principal, a.Host, a.Pattern, a.Resource)
}

// Check returns an error that wraps ErrInvalid unless a Set can hold the ACL.
func (a ACL) Check() error {
	switch {
	case a.Type < TopicType || a.Type >= resourceTypes:
		return invalid("resource type %s", a.Type)
	case a.Pattern != Literal && a.Pattern != Prefixed:
		return invalid("pattern type %s: must be LITERAL or PREFIXED", a.Pattern)
	case a.Operation < All || a.Operation >= operations:
		return invalid("operation %s", a.Operation)
	case a.Permission != Allow && a.Permission != Deny:
		return invalid("permission type %s: must be ALLOW or DENY", a.Permission)
	case a.Name == "":
		return invalid("resource name is empty")
	case a.Host == "":
		return invalid("host is empty: use * for all")
	case a.Type == ClusterType && a.Resource != Cluster:
		return invalid("resource name of the cluster must be %s", Cluster.Name)
	case !strings.Contains(string(a.Principal), ":"):
		return invalid("principal %.100q: must be TYPE:NAME, such as User:alice", a.Principal)
	}
	for _, text := range []string{a.Name, string(a.Principal), a.Host} {
		if len(text) > TextBytesMax || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
			return invalid("%.100q: must be at most %d bytes of UTF-8 without control characters", text, TextBytesMax)
		}
	}
	if strings.Contains(a.Host, "/") && !parseHost(a.Host).IsValid() {
		return invalid("host %.100q: not a CIDR range such as 10.0.0.0/8", a.Host)
	}
	return nil
}

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrInvalid, fmt.Sprintf(format, args...))
}

// Bytes returns the length of the ACL's text fields.
func (a ACL) Bytes() int { return len(a.Name) + len(a.Principal) + len(a.Host) }

// Mode says what a cluster does with its ACLs.
type Mode string

// The modes.
const (
	Off     Mode = "off"     // allow everything
	Audit   Mode = "audit"   // allow everything, and record what Enforce would deny
	Enforce Mode = "enforce" // deny what the ACLs do not allow
)

// Check returns an error that wraps ErrInvalid for an unknown mode.
func (m Mode) Check() error {
	if m != Off && m != Audit && m != Enforce {
		return fmt.Errorf("%w mode %.100q: must be off, audit or enforce", ErrInvalid, m)
	}
	return nil
}
