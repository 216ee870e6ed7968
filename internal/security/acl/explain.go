package acl

import "github.com/oncemq/oncemq/internal/security"

// Explanation says which ACLs decide an operation. It is allowed if Granted is true and Denying is
// empty.
type Explanation struct {
	// Denying holds the first ACLs that deny the operation, at most DenyingMax.
	Denying []ACL
	// Granted means that the operation would be allowed without the ACLs that deny it.
	Granted bool
}

// DenyingMax limits Explanation.Denying.
const DenyingMax = 5

// Explain returns the reasons for what Allowed says about one operation.
func (s *Set) Explain(c Client, op Operation, r Resource) (e Explanation) {
	if s == nil {
		return e
	}
	var all grant
	for of := range s.of(c) {
		all = all.plus(of.on(r, Literal, c.Address))
		names := of.names[r.Type]
		collect := func(p *patterns, pattern PatternType, h *hosts) {
			e.addDenying(ACL{Resource: Resource{r.Type, p.name}, Pattern: pattern, Principal: of.principal}, h, c, op)
		}
		if p := names.get(Wildcard); p != nil && r.Name != Wildcard {
			collect(p, Literal, &p.literal)
		}
		for n, rest := names.nextValue(r.Name); n != nil; n, rest = n.nextValue(rest) {
			collect(n.value, Prefixed, &n.value.prefixed)
			if rest == "" {
				collect(n.value, Literal, &n.value.literal)
			}
		}
	}
	e.Granted = grant{allow: all.allow}.allowed().Has(op)
	return e
}

// addDenying adds those ACLs of one principal and pattern that deny op to the client.
func (e *Explanation) addDenying(pattern ACL, h *hosts, c Client, op Operation) {
	if h.at(c.Address).deny&(op.bit()|All.bit()) == 0 {
		return
	}
	h.each(pattern, func(a ACL) bool {
		if len(e.Denying) == DenyingMax {
			return false
		}
		if a.Permission == Deny && (a.Operation == op || a.Operation == All) &&
			(a.Host == Wildcard || parseHost(a.Host).Contains(c.Address.WithZone(""))) {
			e.Denying = append(e.Denying, a)
		}
		return true
	})
}

// Names reports whether an ACL has exactly this principal.
func (s *Set) Names(p security.Principal) bool { return s != nil && s.principals.get(string(p)) != nil }
