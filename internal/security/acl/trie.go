package acl

import (
	"math/bits"
	"slices"
	"strings"
)

// trie is an immutable radix tree that maps strings to pointers. A change copies only the path to
// its key. The nil trie is empty.
//
// The root's label is empty. Every other node has a value or at least two children.
type trie[V any] struct {
	label  string // what the node adds to its parent's key
	value  *V
	firsts byteSet // the first byte of each child's label
	// children are sorted by label. They are not pointers, because cache misses dominate a lookup.
	children []trie[V]
}

// next returns the child whose label starts rest, or nil, and what follows that label. Repeating it
// from the root visits every prefix of a key, shortest first.
func (t *trie[V]) next(rest string) (*trie[V], string) {
	if rest == "" {
		return nil, ""
	}
	i, found := t.firsts.rank(rest[0])
	if !found {
		return nil, ""
	}
	child := &t.children[i]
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
	i, found := t.firsts.rank(key[0])
	child, after := &trie[V]{label: key}, i
	if found {
		child, after = t.children[i].splitFor(key), i+1
	}
	var replacement []trie[V]
	if child = child.with(key[len(child.label):], value); child != nil {
		replacement = []trie[V]{*child}
		if child.value == nil && len(child.children) == 1 {
			replacement[0] = child.children[0]
			replacement[0].label = child.label + child.children[0].label
		}
	}
	if found != (child != nil) {
		t.firsts.flip(key[0])
	}
	t.children = slices.Concat(t.children[:i], replacement, t.children[after:])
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
	head := &trie[V]{label: t.label[:shared], children: []trie[V]{*t}}
	head.children[0].label = t.label[shared:]
	head.firsts.flip(t.label[shared])
	return head
}

// each calls f for the values in key order until it returns false, and reports whether it never did.
func (t *trie[V]) each(f func(*V) bool) bool {
	if t == nil {
		return true
	}
	if t.value != nil && !f(t.value) {
		return false
	}
	for i := range t.children {
		if !t.children[i].each(f) {
			return false
		}
	}
	return true
}

// byteSet is a set of bytes.
type byteSet [4]uint64

func (s *byteSet) flip(b byte) { s[b/64] ^= 1 << (b % 64) }

// rank returns the number of members below b, and whether b is a member.
func (s *byteSet) rank(b byte) (below int, member bool) {
	for _, word := range s[:b/64] {
		below += bits.OnesCount64(word)
	}
	word, bit := s[b/64], uint64(1)<<(b%64)
	return below + bits.OnesCount64(word&(bit-1)), word&bit != 0
}
