package acl

import (
	"net/netip"
	"slices"
	"strings"
)

// grant holds the operations that some ACLs name, with All as an operation of its own.
type grant struct{ allow, deny Operations }

func (g grant) plus(other grant) grant { return grant{g.allow | other.allow, g.deny | other.deny} }

// of returns the field for a permission.
func (g *grant) of(p Permission) *Operations {
	if p == Allow {
		return &g.allow
	}
	return &g.deny
}

// allowed returns what the ACLs allow in effect.
func (g grant) allowed() Operations {
	allow := g.allow
	switch {
	case g.deny.Has(All):
		return 0
	case allow.Has(All):
		allow = everyOperation
	}
	if allow&(1<<Read|1<<Write|1<<Delete|1<<Alter) != 0 {
		allow |= 1 << Describe
	}
	if allow.Has(AlterConfigs) {
		allow |= 1 << DescribeConfigs
	}
	return allow &^ g.deny
}

// hosts holds the ACLs of one principal and pattern.
type hosts struct {
	anywhere grant
	// others holds the remaining hosts by hostKey, and then sorted by text.
	others *trie[[]host]
}

// host holds the ACLs of one principal, pattern and host.
type host struct {
	text      string
	addresses netip.Prefix // invalid if text matches none
	grant
}

// parseHost returns the addresses that a host other than the wildcard stands for. They are compared
// as numbers, because Java and Go write IPv6 addresses differently.
func parseHost(text string) netip.Prefix {
	if a, err := netip.ParseAddr(text); err == nil && !strings.Contains(text, "/") {
		a = a.Unmap()
		return netip.PrefixFrom(a, a.BitLen())
	}
	p, err := netip.ParsePrefix(text)
	if err != nil || p.Addr().Is4In6() {
		return netip.Prefix{}
	}
	return p.Masked()
}

// appendAddress appends an address's length in bits and its bytes.
func appendAddress(dst []byte, a netip.Addr) []byte {
	bytes := a.As16()
	return append(append(dst, byte(a.BitLen())), bytes[len(bytes)-a.BitLen()/8:]...)
}

// hostKey returns a prefix of appendAddress for every address of the host.
func hostKey(h host) string {
	if !h.addresses.IsValid() {
		return "?" + h.text
	}
	return string(appendAddress(nil, h.addresses.Addr())[:1+h.addresses.Bits()/8])
}

// at returns the ACLs that apply to an address.
func (h *hosts) at(a netip.Addr) grant {
	if h.others == nil {
		return h.anywhere
	}
	return h.anywhere.plus(h.othersAt(a))
}

func (h *hosts) othersAt(a netip.Addr) (g grant) {
	var key [17]byte
	a = a.WithZone("")
	for n, rest := h.others.nextValue(string(appendAddress(key[:0], a))); n != nil; n, rest = n.nextValue(rest) {
		for i := range *n.value {
			if one := &(*n.value)[i]; one.addresses.Contains(a) {
				g = g.plus(one.grant)
			}
		}
	}
	return g
}

// set adds or removes an ACL, and reports whether that is a change.
func (h *hosts) set(a ACL, present bool) bool {
	flip := func(g *grant) bool {
		ops := g.of(a.Permission)
		if ops.Has(a.Operation) == present {
			return false
		}
		*ops ^= a.Operation.bit()
		return true
	}
	if a.Host == Wildcard {
		return flip(&h.anywhere)
	}
	one := host{text: a.Host, addresses: parseHost(a.Host)}
	key := hostKey(one)
	var list []host
	if old := h.others.get(key); old != nil {
		list = slices.Clone(*old)
	}
	i, found := slices.BinarySearchFunc(list, a.Host, func(h host, text string) int { return strings.Compare(h.text, text) })
	if !found {
		list = slices.Insert(list, i, one)
	}
	if !flip(&list[i].grant) {
		return false
	}
	if list = slices.DeleteFunc(list, func(h host) bool { return h.grant == grant{} }); len(list) == 0 {
		h.others = h.others.with(key, nil)
	} else {
		h.others = h.others.with(key, &list)
	}
	return true
}

// each completes a with each host, operation and permission, like trie.each.
func (h *hosts) each(a ACL, f func(ACL) bool) bool {
	expand := func(text string, g grant) bool {
		a.Host = text
		for a.Permission = Deny; a.Permission <= Allow; a.Permission++ {
			ops := *g.of(a.Permission)
			for a.Operation = All; ops>>a.Operation != 0; a.Operation++ {
				if ops.Has(a.Operation) && !f(a) {
					return false
				}
			}
		}
		return true
	}
	return expand(Wildcard, h.anywhere) && h.others.each(func(list *[]host) bool {
		return !slices.ContainsFunc(*list, func(h host) bool { return !expand(h.text, h.grant) })
	})
}
