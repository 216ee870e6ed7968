package acl

import (
	"math/bits"
	"slices"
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

// nextValue descends along rest to the next node with a value, and returns it and what is left of
// rest, or nil. Repeating it from the root visits every prefix of a key but the empty one, shortest
// first.
func (t *trie[V]) nextValue(rest string) (*trie[V], string) {
	for t != nil && rest != "" {
		i, found := t.firsts.rank(rest[0])
		if !found {
			break
		}
		t = &t.children[i]
		if n := len(t.label); n == 1 {
			rest = rest[1:]
		} else if n <= len(rest) && rest[:n] == t.label {
			rest = rest[n:]
		} else {
			break
		}
		if t.value != nil {
			return t, rest
		}
	}
	return nil, ""
}

// get returns the value of key, or nil.
func (t *trie[V]) get(key string) *V {
	for t != nil && key != "" {
		t, key = t.nextValue(key)
	}
	if t == nil {
		return nil
	}
	return t.value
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
type byteSet struct {
	before [4]uint8 // the number of members in the earlier words
	words  [4]uint64
}

func (s *byteSet) flip(b byte) {
	s.words[b/64] ^= 1 << (b % 64)
	for i := range 3 {
		s.before[i+1] = s.before[i] + uint8(bits.OnesCount64(s.words[i]))
	}
}

// rank returns the number of members below b, and whether b is a member.
func (s *byteSet) rank(b byte) (below int, member bool) {
	word, bit := s.words[b/64], uint64(1)<<(b%64)
	return int(s.before[b/64]) + bits.OnesCount64(word&(bit-1)), word&bit != 0
}
