package security

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// GroupPrefix starts the principal of a user group. Consumer groups are resources, not principals.
const GroupPrefix = "Group:"

// GroupsBytesMax limits the principals of one client's user groups, in total.
const GroupsBytesMax = 32 << 10

// Groups are the user groups that an identity provider has named for a client, as sorted principals
// with a line feed after each. That form is comparable, so it can be part of a key. The zero value
// has no groups.
type Groups string

// NewGroups returns the groups with these names, each after prefix. It fails instead of leaving a
// name out, because an ACL may deny something to that group.
func NewGroups(prefix string, names []string) (Groups, error) {
	var text strings.Builder
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if name == "" || strings.ContainsFunc(name, func(r rune) bool { return unicode.IsControl(r) || r == utf8.RuneError }) {
			return "", errors.New("a group's name is empty or not printable text")
		}

		text.WriteString(GroupPrefix + prefix + name + "\n")
		if text.Len() > GroupsBytesMax {
			return "", fmt.Errorf("the groups' names are longer than %d KiB in total", GroupsBytesMax>>10)
		}
	}
	return Groups(text.String()), nil
}

// All yields the principal of each group. It does not allocate.
func (g Groups) All() iter.Seq[Principal] {
	return func(yield func(Principal) bool) {
		for rest := string(g); rest != ""; {
			var group string
			group, rest, _ = strings.Cut(rest, "\n")
			if !yield(Principal(group)) {
				return
			}
		}
	}
}
