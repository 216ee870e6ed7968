package acl

import (
	"slices"
	"strings"
)

// trie is an immutable radix tree that maps strings to pointers. A change copies only the path to
// its key. The nil trie is empty.
//
// The root's label is empty. Every other node has a value or at least two children.
type trie[V any] struct {
	label    string // what the node adds to its parent's key
	value    *V
	firsts   string // the first byte of each child's label, ascending
	children []*trie[V]
}

// next returns the child whose label starts rest, or nil, and what follows that label. Repeating it
// from the root visits every prefix of a key, shortest first.
func (t *trie[V]) next(rest string) (*trie[V], string) {
	if rest == "" {
		return nil, ""
	}
	i := strings.IndexByte(t.firsts, rest[0])
	if i < 0 {
		return nil, ""
	}
	child := t.children[i]
	if n := len(child.label); n == 1 || strings.HasPrefix(rest, child.label) {
		return child, rest[n:]
	}
	return nil, ""
}

// get returns the value of key, or nil.
func (t *trie[V]) get(key string) *V {
	for ; t != nil; t, key = t.next(key) {
		if key == "" {
			return t.value
		}
	}
	return nil
}

// with returns a trie in which key has the value, or is absent if value is nil.
func (t *trie[V]) with(key string, value *V) *trie[V] {
	var n trie[V]
	if t != nil {
		n = *t
	}
	if key == "" {
		n.value = value
	} else {
		n.setBelow(key, value)
	}
	if n.value == nil && len(n.children) == 0 {
		return nil
	}
	return &n
}

// setBelow is with for a key that is not empty, on a node that is not shared yet.
func (t *trie[V]) setBelow(key string, value *V) {
	i, found := slices.BinarySearch([]byte(t.firsts), key[0])
	child, after := &trie[V]{label: key}, i
	if found {
		child, after = t.children[i].splitFor(key), i+1
	}
	child = child.with(key[len(child.label):], value)
	if child == nil {
		t.firsts, t.children = t.firsts[:i]+t.firsts[after:], slices.Concat(t.children[:i], t.children[after:])
		return
	}
	if child.value == nil && len(child.children) == 1 {
		merged := *child.children[0]
		merged.label = child.label + merged.label
		child = &merged
	}
	t.firsts = t.firsts[:i] + key[:1] + t.firsts[after:]
	t.children = slices.Concat(t.children[:i], []*trie[V]{child}, t.children[after:])
}

// splitFor returns an equivalent node whose label is a prefix of key.
func (t *trie[V]) splitFor(key string) *trie[V] {
	shared := 0
	for shared < min(len(key), len(t.label)) && key[shared] == t.label[shared] {
		shared++
	}
	if shared == len(t.label) {
		return t
	}
	tail := *t
	tail.label = t.label[shared:]
	return &trie[V]{label: t.label[:shared], firsts: tail.label[:1], children: []*trie[V]{&tail}}
}

// each calls f for the values in key order until it returns false, and reports whether it never did.
func (t *trie[V]) each(f func(*V) bool) bool {
	if t == nil {
		return true
	}
	if t.value != nil && !f(t.value) {
		return false
	}
	for _, child := range t.children {
		if !child.each(f) {
			return false
		}
	}
	return true
}
