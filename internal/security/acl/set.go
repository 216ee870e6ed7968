package acl

import (
	"iter"
	"net/netip"

	"github.com/oncemq/oncemq/internal/security"
)

// Set is an immutable set of ACLs, safe for concurrent use. The nil Set is empty. A check or a
// change costs in proportion to the length of the names, whatever the number of ACLs.
type Set struct {
	principals *trie[rights]
	everyone   *rights // of Everyone, which every check needs
	len, bytes int
}

// rights holds the ACLs of one principal.
type rights struct {
	names [resourceTypes]*trie[patterns]
	// wildcards has bit t set if names[t] has Wildcard, which saves most checks a lookup.
	wildcards uint16
	principal security.Principal
}

// patterns holds the ACLs of one principal and resource name.
type patterns struct {
	name              string
	literal, prefixed hosts
}

// Len returns the number of ACLs.
func (s *Set) Len() int {
	if s == nil {
		return 0
	}
	return s.len
}

// Bytes returns the sum of ACL.Bytes.
func (s *Set) Bytes() int {
	if s == nil {
		return 0
	}
	return s.bytes
}

// With returns a set that contains a, which must pass ACL.Check. It returns s if s does.
func (s *Set) With(a ACL) *Set { return s.set(a, true) }

// Without returns a set without a, which must pass ACL.Check. It returns s if s lacks a.
func (s *Set) Without(a ACL) *Set { return s.set(a, false) }

func (s *Set) set(a ACL, present bool) *Set {
	next := copyOr(s, Set{})
	r := copyOr(next.principals.get(string(a.Principal)), rights{principal: a.Principal})
	p := copyOr(r.names[a.Type].get(a.Name), patterns{name: a.Name})
	h := &p.literal
	if a.Pattern == Prefixed {
		h = &p.prefixed
	}
	if !h.set(a, present) {
		return s
	}
	if *p == (patterns{name: a.Name}) {
		p = nil
	}
	if a.Name == Wildcard {
		r.wildcards &^= 1 << a.Type
		if p != nil {
			r.wildcards |= 1 << a.Type
		}
	}
	r.names[a.Type] = r.names[a.Type].with(a.Name, p)
	if *r == (rights{principal: a.Principal}) {
		r = nil
	}
	next.principals = next.principals.with(string(a.Principal), r)
	if a.Principal == Everyone {
		next.everyone = r
	}
	sign := -1
	if present {
		sign = 1
	}
	next.len, next.bytes = next.len+sign, next.bytes+sign*a.Bytes()
	if next.len == 0 {
		return nil
	}
	return next
}

// copyOr returns a copy of *v, or of absent if v is nil.
func copyOr[V any](v *V, absent V) *V {
	if v != nil {
		absent = *v
	}
	return &absent
}

// Allowed returns the operations that a client may perform on a resource. It does not allocate.
func (s *Set) Allowed(c Client, r Resource) Operations {
	if s == nil {
		return 0
	}
	return s.on(c, r, Literal).allowed()
}

// of yields the rights of each principal that matches a client and has ACLs.
func (s *Set) of(c Client) iter.Seq[*rights] {
	return func(yield func(*rights) bool) {
		if own := s.principals.get(string(c.Principal)); own != nil && !yield(own) {
			return
		}
		for group := range c.Groups.All() {
			if r := s.principals.get(string(group)); r != nil && !yield(r) {
				return
			}
		}
		if s.everyone != nil {
			yield(s.everyone)
		}
	}
}

// on is rights.on for all principals that match a client.
func (s *Set) on(c Client, res Resource, pattern PatternType) (g grant) {
	for r := range s.of(c) {
		g = g.plus(r.on(res, pattern, c.Address))
	}
	return g
}

// on returns the ACLs that apply to a resource. For Prefixed it returns those that apply to every
// resource whose name starts with that of res.
func (r *rights) on(res Resource, pattern PatternType, from netip.Addr) (g grant) {
	names := r.names[res.Type]
	if r.wildcards&(1<<res.Type) != 0 {
		g = names.get(Wildcard).literal.at(from)
	}
	for n, rest := names.nextValue(res.Name); n != nil; n, rest = n.nextValue(rest) {
		if g = g.plus(n.value.prefixed.at(from)); rest == "" && pattern == Literal {
			g = g.plus(n.value.literal.at(from))
		}
	}
	return g
}

// AllowsAny reports whether some ACL allows op to the client on resources of the type, and no single
// ACL denies it on all of those (KIP-679). Implied operations do not count. At worst it reads all
// ACLs that match the client.
func (s *Set) AllowsAny(c Client, op Operation, t ResourceType) bool {
	if s == nil {
		return false
	}
	named := op.bit() | All.bit()
	effective := func(h *hosts, pattern PatternType, name string) bool {
		if h.at(c.Address).allow&named == 0 {
			return false
		}
		if pattern == Literal && name == Wildcard {
			pattern, name = Prefixed, ""
		}
		return s.on(c, Resource{t, name}, pattern).deny&named == 0
	}
	ineffective := func(p *patterns) bool {
		return !effective(&p.literal, Literal, p.name) && !effective(&p.prefixed, Prefixed, p.name)
	}

	for r := range s.of(c) {
		if !r.names[t].each(ineffective) {
			return true
		}
	}
	return false
}

// DeniesGroups reports whether an ACL denies one of a client's user groups to read or write some topic.
func (s *Set) DeniesGroups(c Client) bool {
	if s == nil {
		return false
	}

	access := Read.bit() | Write.bit() | All.bit()
	harmless := func(p *patterns) bool { return p.literal.at(c.Address).plus(p.prefixed.at(c.Address)).deny&access == 0 }
	for group := range c.Groups.All() {
		if r := s.principals.get(string(group)); r != nil && !r.names[TopicType].each(harmless) {
			return true
		}
	}
	return false
}

// Predecessors returns the principals whose producer IDs a client may use. The client needs
// CreateTokens on their user resource, which in Kafka is the right to act on their behalf. The ACL
// must name both principals, because the owner of a producer ID is known only by its hash.
func (s *Set) Predecessors(c Client) (predecessors []security.Principal) {
	if s == nil {
		return nil
	}
	if own := s.principals.get(string(c.Principal)); own != nil {
		own.names[UserType].each(func(p *patterns) bool {
			if p.literal.at(c.Address).allowed().Has(CreateTokens) && s.Allowed(c, Resource{UserType, p.name}).Has(CreateTokens) {
				predecessors = append(predecessors, security.Principal(p.name))
			}
			return true
		})
	}
	return predecessors
}
