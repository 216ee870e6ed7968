package acl

import (
	"iter"
	"strings"
)

// Filter selects ACLs. A nil field matches everything, and a wildcard only itself.
type Filter struct {
	Type       ResourceType
	Name       *string
	Pattern    PatternType
	Principal  *string
	Host       *string
	Operation  Operation
	Permission Permission
}

// Check returns an error that wraps ErrInvalid if the filter has an unknown value.
func (f Filter) Check() error {
	switch {
	case f.Type < AnyType || f.Type >= resourceTypes:
		return invalid("resource type %s in filter", f.Type)
	case f.Pattern < AnyPattern || f.Pattern > Prefixed:
		return invalid("pattern type %s in filter", f.Pattern)
	case f.Operation < AnyOperation || f.Operation >= operations:
		return invalid("operation %s in filter", f.Operation)
	case f.Permission < AnyPermission || f.Permission > Allow:
		return invalid("permission type %s in filter", f.Permission)
	}
	return nil
}

func (f Filter) matchesPattern(pattern PatternType, name string) bool {
	switch {
	case f.Pattern != Match:
		return (f.Pattern == AnyPattern || f.Pattern == pattern) && (f.Name == nil || *f.Name == name)
	case f.Name == nil:
		return true
	case pattern == Literal:
		return name == *f.Name || name == Wildcard
	default:
		return strings.HasPrefix(*f.Name, name)
	}
}

func (f Filter) matchesEntry(a ACL) bool {
	return (f.Host == nil || *f.Host == a.Host) && (f.Operation == AnyOperation || f.Operation == a.Operation) &&
		(f.Permission == AnyPermission || f.Permission == a.Permission)
}

// All returns the ACLs. Equal sets return them in the same order.
func (s *Set) All() iter.Seq[ACL] {
	return s.Matching(Filter{Type: AnyType, Pattern: AnyPattern, Operation: AnyOperation, Permission: AnyPermission})
}

// Matching returns the ACLs that a filter selects, in the order of All. A filter with a principal
// and an exact name reads only their ACLs.
func (s *Set) Matching(f Filter) iter.Seq[ACL] {
	return func(yield func(ACL) bool) {
		if s == nil {
			return
		}
		exact := f.Name
		if f.Pattern == Match {
			exact = nil
		}
		visit := func(a ACL, pattern PatternType, h *hosts) bool {
			a.Pattern = pattern
			return !f.matchesPattern(pattern, a.Name) || h.each(a, func(a ACL) bool { return !f.matchesEntry(a) || yield(a) })
		}
		oneOrEach(s.principals, f.Principal, func(r *rights) bool {
			for t := TopicType; t < resourceTypes; t++ {
				if (f.Type == AnyType || f.Type == t) && !oneOrEach(r.names[t], exact, func(p *patterns) bool {
					a := ACL{Resource: Resource{t, p.name}, Principal: r.principal}
					return visit(a, Literal, &p.literal) && visit(a, Prefixed, &p.prefixed)
				}) {
					return false
				}
			}
			return true
		})
	}
}

// oneOrEach is trie.each, limited to one key unless that is nil.
func oneOrEach[V any](t *trie[V], key *string, f func(*V) bool) bool {
	if key == nil {
		return t.each(f)
	}
	v := t.get(*key)
	return v == nil || f(v)
}
