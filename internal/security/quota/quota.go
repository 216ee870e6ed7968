// Package quota holds client quotas (KIP-546) and measures clients against them.
//
// A Set is the cluster's quotas, and part of the metadata. Each node has one Limiter, with a token
// bucket for every group of clients that shares a quota. Each connection has one Meter, which
// charges its requests to those buckets and says how long the connection must pause.
//
// The package does not wait or read a clock of its own.
package quota

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"math"
	"net/netip"
	"strings"
	"unicode/utf8"
)

// ErrInvalid means that an entity, key or value is not acceptable, or that a Set is full.
var ErrInvalid = errors.New("invalid quota")

// Kind is what a quota limits, per second and node.
type Kind uint8

// The kinds of quotas.
const (
	ProducedBytes Kind = iota // bytes of produce requests
	FetchedBytes              // bytes of fetch responses
	Mutations                 // partitions created or deleted (KIP-599)
	ProducerIDs               // batches that add a producer to a partition's producer state
	RequestTime               // percent of one CPU that requests take (KIP-124)
	Connections               // new connections of an IP address (KIP-612)
	Kinds                     // the number of kinds
)

var keys = [Kinds]string{
	"producer_byte_rate", "consumer_byte_rate", "controller_mutation_rate", "producer_ids_rate",
	"request_percentage", "connection_creation_rate",
}

// String returns the kind's key in Kafka's APIs.
func (k Kind) String() string { return keys[k] }

// ParseKind returns the kind with a key. The error wraps ErrInvalid and lists the keys.
func ParseKind(key string) (Kind, error) {
	for k := range Kinds {
		if keys[k] == key {
			return k, nil
		}
	}
	return 0, fmt.Errorf("%w: OnceMQ does not enforce %.64q: the key must be one of %s",
		ErrInvalid, key, strings.Join(keys[:], ", "))
}

// Check validates a rate of this kind. The error wraps ErrInvalid.
func (k Kind) Check(rate float64) error {
	switch {
	case !(rate > 0 && rate <= math.MaxInt64):
		return fmt.Errorf("%w: %s is %v, must be above 0 and at most 2^63", ErrInvalid, k, rate)
	case k == Connections && rate > math.MaxInt32:
		return fmt.Errorf("%w: %s is %v, must be at most %d", ErrInvalid, k, rate, math.MaxInt32)
	case (k.CountsBytes() || k == Connections) && rate != math.Trunc(rate):
		return fmt.Errorf("%w: %s is %v, must be a whole number", ErrInvalid, k, rate)
	}
	return nil
}

// CountsBytes reports whether the kind is a byte rate.
func (k Kind) CountsBytes() bool { return k == ProducedBytes || k == FetchedBytes }

// The entity types of Kafka's APIs.
const (
	TypeUser     = "user"
	TypeClientID = "client-id"
	TypeIP       = "ip"
)

// Types lists the entity types.
var Types = []string{TypeUser, TypeClientID, TypeIP}

// NameBytesMax limits the name of a user or client ID in an Entity.
const NameBytesMax = 255

// Part is the user, client ID or address of an Entity: a name, the default, or absent if it is zero.
type Part struct {
	Name    string `json:"name,omitempty"`
	Default bool   `json:"default,omitempty"`
}

// IsSet reports whether the entity has this part.
func (p Part) IsSet() bool { return p != Part{} }

func (p Part) check(entityType string) error {
	switch {
	case p.Default && p.Name != "":
		return fmt.Errorf("%w: the default %s has a name", ErrInvalid, entityType)
	case len(p.Name) > NameBytesMax:
		return fmt.Errorf("%w: %s of %d bytes, must be at most %d", ErrInvalid, entityType, len(p.Name), NameBytesMax)
	case !utf8.ValidString(p.Name):
		return fmt.Errorf("%w: %s %q is not valid UTF-8", ErrInvalid, entityType, p.Name)
	}
	return nil
}

// compare orders an absent part first, then the default, then the names.
func (p Part) compare(other Part) int {
	switch {
	case p.Name != other.Name || p.Default == other.Default:
		return cmp.Compare(p.Name, other.Name)
	case p.Default:
		return 1
	}
	return -1
}

// Entity is who a quota applies to: a user, a client ID, a client ID of a user, or an IP address.
type Entity struct {
	User     Part `json:"user,omitzero"`
	ClientID Part `json:"client_id,omitzero"`
	IP       Part `json:"ip,omitzero"` // a name is a result of CanonicalIP
}

// Check validates the entity. The error wraps ErrInvalid.
func (e Entity) Check() error {
	switch {
	case e == Entity{}:
		return fmt.Errorf("%w: the entity must have a user, a client-id or both, or an ip", ErrInvalid)
	case e.IP.IsSet() && e != Entity{IP: e.IP}:
		return fmt.Errorf("%w: ip cannot be combined with user or client-id", ErrInvalid)
	case e.IP.Name != "":
		if _, err := netip.ParseAddr(e.IP.Name); err != nil {
			return fmt.Errorf("%w: ip %.64q is not an IP address", ErrInvalid, e.IP.Name)
		}
	}
	return cmp.Or(e.User.check(TypeUser), e.ClientID.check(TypeClientID), e.IP.check(TypeIP))
}

// Kind is ParseKind for a key that must suit the entity.
func (e Entity) Kind(key string) (Kind, error) {
	kind, err := ParseKind(key)
	if err == nil && (kind == Connections) != e.IP.IsSet() {
		err = fmt.Errorf("%w: %s is the only key of an ip, and no other entity has it", ErrInvalid, Connections)
	}
	return kind, err
}

// CanonicalIP returns the one spelling of an IP address that entities have, such as ::1 for
// 0:0:0:0:0:0:0:1. It returns any other text unchanged.
func CanonicalIP(name string) string {
	address, err := netip.ParseAddr(strings.Trim(name, "[]"))
	if err != nil {
		return name
	}
	return address.Unmap().WithZone("").String()
}

// Compare orders entities by IP address, user and client ID.
func (e Entity) Compare(other Entity) int {
	return cmp.Or(e.IP.compare(other.IP), e.User.compare(other.User), e.ClientID.compare(other.ClientID))
}

// Part returns the part with an entity type, or nil if there is no such type.
func (e *Entity) Part(entityType string) *Part {
	switch entityType {
	case TypeUser:
		return &e.User
	case TypeClientID:
		return &e.ClientID
	case TypeIP:
		return &e.IP
	}
	return nil
}

// SetPart adds a part in the form of Kafka's APIs, where a nil name is the default. The error wraps
// ErrInvalid.
func (e *Entity) SetPart(entityType string, name *string) error {
	switch part := e.Part(entityType); {
	case part == nil:
		return fmt.Errorf("%w: OnceMQ has no quotas for entity type %.64q: must be user, client-id or ip", ErrInvalid, entityType)
	case part.IsSet():
		return fmt.Errorf("%w: duplicate entity type %s", ErrInvalid, entityType)
	case name == nil:
		part.Default = true
	case *name == "":
		return fmt.Errorf("%w: empty %s", ErrInvalid, entityType)
	case entityType == TypeIP:
		part.Name = CanonicalIP(*name)
	default:
		part.Name = *name
	}
	return nil
}

// Parts yields the entity type and name of each part that is set, in the form that SetPart takes.
func (e Entity) Parts() iter.Seq2[string, *string] {
	return func(yield func(string, *string) bool) {
		for _, entityType := range Types {
			part := e.Part(entityType)
			name := &part.Name
			if part.Default {
				name = nil
			}
			if part.IsSet() && !yield(entityType, name) {
				return
			}
		}
	}
}
