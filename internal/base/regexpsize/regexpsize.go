// Package regexpsize measures a client's regular expression before a node compiles it. The length of
// the text is no limit, because the 9 bytes of "(.?){999}" compile to thousands of instructions.
//
// Invariants:
//
//  1. Measuring writes out no repetition.
package regexpsize

import "regexp/syntax"

// Max is the largest size that a node accepts. It bounds the memory, and the steps for each character
// that is matched.
const Max = 10_000

// Of returns about the number of instructions that an expression compiles to, or 0 if it is invalid.
func Of(expression string) int {
	tree, err := syntax.Parse(expression, syntax.Perl)
	if err != nil {
		return 0
	}
	return sizeOf(tree)
}

// sizeOf cannot overflow, since the parser limits the product of nested repetitions to 1,000.
func sizeOf(tree *syntax.Regexp) int {
	size := 1
	if tree.Op == syntax.OpLiteral {
		size = len(tree.Rune)
	}
	for _, sub := range tree.Sub {
		size += sizeOf(sub)
	}
	return size * max(tree.Min, tree.Max, 1)
}
